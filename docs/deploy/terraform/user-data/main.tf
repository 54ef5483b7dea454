# Creates a cluster from user-data, without SSH. The state contains the keys of the cluster.
# The guide is docs/guides/terraform.md. Only machine/main.tf depends on your provider.

terraform {
  required_version = ">= 1.6"
  required_providers {
    external = { source = "hashicorp/external", version = "~> 2.3" }
  }
}

variable "dir" {
  type        = string
  default     = "cluster"
  description = "Cluster directory from `bootstrap init`"
}

variable "workers" {
  type        = set(string)
  default     = ["w1", "w2"]
  description = "Host names of the workers in the pool"
}

variable "options" {
  type        = list(string)
  default     = []
  description = "Options of `bootstrap user-data` for all machines, such as --provider=aws"
}

variable "control_plane_options" {
  type        = list(string)
  default     = []
  description = "More options for control-plane machines, such as --secrets=fetch"
}

variable "token_ttl" {
  type        = string
  default     = "7d"
  description = "How long workers can join after each plan"
}

variable "renewing" {
  type        = bool
  default     = false
  description = "Whether to continue although certificates expire soon, so that you can replace the machines"
}

locals {
  bootstrap = ["sh", "${path.module}/bootstrap-json.sh"]
  user_data = concat(local.bootstrap, ["user-data", "--dir=${var.dir}", "--out=-", "--require=packages"], var.options)
}

# Control plane

data "external" "cluster_file" {
  program = concat(local.bootstrap, ["config", "show", "--dir=${var.dir}"])
}

data "external" "control_plane" {
  for_each = local.addresses
  program  = concat(local.user_data, ["--node=${each.key}"], var.control_plane_options)
}

locals {
  nodes     = jsondecode(base64decode(data.external.cluster_file.result.base64)).spec.nodes
  addresses = { for node in local.nodes : node.name => node.addresses[0] if try(node.role, "") != "worker" }

  control_plane = { for name, run in data.external.control_plane : name => jsondecode(base64decode(sensitive(run.result.base64))) }
}

module "control_plane" {
  source    = "./machine"
  for_each  = local.addresses
  name      = each.key
  address   = each.value
  user_data = local.control_plane[each.key].nodes[0].base64
}

# Waits for the API, creates objects such as CoreDNS, and finishes the replacement of a machine
resource "terraform_data" "objects" {
  triggers_replace = [for machine in module.control_plane : machine.id]

  provisioner "local-exec" {
    command     = "bootstrap apply --objects --dir \"$DIR\" --yes --timeout 15m"
    environment = { DIR = var.dir }
  }
}

# Workers

# Each plan extends the token of the pool, or creates a new one if it has expired or was revoked
data "external" "pool" {
  count      = length(var.workers) > 0 ? 1 : 0
  program    = concat(local.user_data, ["--workers=pool", "--ttl=${var.token_ttl}"])
  depends_on = [terraform_data.objects]
}

locals {
  pool = [for run in data.external.pool : jsondecode(base64decode(sensitive(run.result.base64)))]
}

module "worker" {
  source    = "./machine"
  for_each  = var.workers
  name      = each.key
  user_data = local.pool[0].nodes[0].base64
}

# Checks

data "external" "certificates" {
  program = concat(local.bootstrap, ["certs", "check", "--dir=${var.dir}"])
  # `user-data` renews certificates that expire soon, but only in the cluster directory
  depends_on = [data.external.control_plane]
}

locals {
  certificates = jsondecode(base64decode(data.external.certificates.result.base64))
  expiring     = [for old in local.certificates.undelivered : "${old.node} (${old.notAfter})" if old.state != "ok"]
  warnings     = distinct(flatten([for run in concat(values(local.control_plane), local.pool) : nonsensitive(run.warnings)]))
}

# The data source hides what a successful program prints
check "user_data" {
  assert {
    condition     = length(local.warnings) == 0
    error_message = join("\n", local.warnings)
  }
}

check "renewal" {
  assert {
    condition     = !var.renewing || length(local.expiring) == 0
    error_message = "The installed certificates expire on ${join(", ", local.expiring)}, unless you have replaced these machines. Run `bootstrap certs check --live --dir ${var.dir}`."
  }
}

output "kubeconfig" {
  value       = "${var.dir}/admin.conf"
  description = "Path of the kubeconfig for administrators"

  precondition {
    condition     = var.renewing || length(local.expiring) == 0
    error_message = "The installed certificates expire on ${join(", ", local.expiring)}. Replace these machines one at a time, with -var renewing=true: see \"Renew the certificates\" in the guide."
  }

  precondition {
    condition     = var.renewing || length(local.expiring) > 0 || local.certificates.ok
    error_message = "A certificate or a CA needs attention. Run `bootstrap certs check --dir ${var.dir}`."
  }
}
