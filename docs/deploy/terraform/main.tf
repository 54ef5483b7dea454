# Creates a cluster on machines that Terraform or OpenTofu created. Keys are only in the cluster directory, never in the state.

variable "dir" {
  type        = string
  description = "Cluster directory, which is kept, for example in git"
}

variable "name" {
  type        = string
  description = "Name of the cluster"
}

variable "endpoint" {
  type        = string
  description = "Address of the API, such as that of a load balancer"
}

variable "control_plane" {
  type        = map(string)
  description = "Addresses of the control-plane nodes by name, such as { cp1 = aws_instance.cp1.private_ip }"
}

variable "workers" {
  type        = map(string)
  default     = {}
  description = "Addresses of the workers by name"
}

variable "options" {
  type        = list(string)
  default     = ["--profile=ha"]
  description = "Options of `bootstrap init`, such as --set=spec.ssh.user=ubuntu"
}

variable "accept_new_host_keys" {
  type        = bool
  description = "Whether to trust the host keys that the machines present first. With false, they must be in known_hosts"
}

variable "cron" {
  type        = bool
  default     = true
  description = "Whether to add the renewal of certificates to your crontab. With false, use one of the pipelines"
}

variable "apply" {
  type        = bool
  default     = true
  description = "Whether to create the cluster on the machines, or only the cluster directory"
}

resource "terraform_data" "cluster" {
  input = { kubeconfig = "${var.dir}/admin.conf" }

  # if this fails, the next `terraform apply` runs it again, which resumes it
  provisioner "local-exec" {
    interpreter = ["sh", "-ec"]
    command     = <<-END
      [ -e "$DIR/cluster.yaml" ] || printf %s "$MACHINES" | bootstrap init --dir "$DIR" --nodes - ${local.options}
      found=$(bootstrap config show --dir "$DIR" -o json | tr -d ' \n' | grep -o '"addresses":\["[^"]*' | cut -d '"' -f 4 | LC_ALL=C sort | xargs)
      if [ "$found" != "$ADDRESSES" ]; then
        echo "$DIR/cluster.yaml has the addresses $found, not $ADDRESSES. For a new cluster, move that directory away." >&2
        exit 1
      fi
      ${var.apply ? "exec bootstrap apply --dir \"$DIR\" --yes --wait-for-ssh 10m ${var.accept_new_host_keys ? "--accept-new-host-keys" : ""}" : ""}
    END
    environment = {
      DIR       = var.dir
      ADDRESSES = join(" ", sort(concat(values(var.control_plane), values(var.workers))))
      MACHINES = jsonencode({
        control_plane = { value = var.control_plane }
        workers       = { value = var.workers }
      })
    }
  }
}

resource "terraform_data" "renewal" {
  count      = var.apply && var.cron ? 1 : 0
  input      = abspath(var.dir)
  depends_on = [terraform_data.cluster]

  # cron mails the errors. It ends a command at a % without a backslash, also in a comment
  provisioner "local-exec" {
    interpreter = ["sh", "-ec"]
    command     = <<-END
      line=$(bootstrap certs schedule --cron --quiet --dir "$DIR")
      mark=$(printf '# bootstrap %s;' "$DIR" | sed 's/%/\\%/g')
      { crontab -l | grep -vF -e "$mark" -e "# bootstrap $DIR;" || :; printf '%s\n' "$line --quiet >/dev/null $mark"; } | crontab -
    END
    environment = { DIR = self.input }
  }

  provisioner "local-exec" {
    when        = destroy
    command     = <<-END
      mark=$(printf '# bootstrap %s;' "$DIR" | sed 's/%/\\%/g')
      crontab -l | grep -vF -e "$mark" -e "# bootstrap $DIR;" | crontab -
    END
    environment = { DIR = self.input }
  }
}

locals {
  options = join(" ", [for option in concat(["--name=${var.name}", "--endpoint=${var.endpoint}"], var.options) :
    "'${replace(option, "'", "'\\''")}'"
  ])
}

output "kubeconfig" {
  value       = terraform_data.cluster.output.kubeconfig
  description = "Path of the kubeconfig for administrators"
}
