# Creates a cluster from user-data, without SSH. The state contains the keys of the cluster.
# The guide is docs/guides/terraform.md, and README.md has details. Only machine/main.tf depends on your provider.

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

variable "autoscaling" {
  type        = bool
  default     = false
  description = "Whether other machines, such as an autoscaling group, boot from local.pool[0]. It then also exists without `workers`"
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
  description = "Lifetime of the workers' token. An apply extends it when half of that has passed"
}

variable "renewing" {
  type        = bool
  default     = false
  description = "Whether to continue although certificates expire soon, so that you can replace the machines"
}

variable "replaced_nodes" {
  type        = string
  default     = ""
  description = "Set only by replace-worker.sh"
}

variable "applied_objects" {
  type        = string
  default     = ""
  description = "Set only by replace-worker.sh, so that it applies no API objects"
}

locals {
  bootstrap = ["sh", "${path.module}/bootstrap-json.sh"]
  user_data = concat(local.bootstrap, ["user-data", "--dir=${var.dir}", "--out=-"], var.options)
  nothing   = ["echo", "{}"]

  has_pool = var.autoscaling || length(var.workers) > 0
  # for the errors that stop a plan
  token_warning = local.has_pool ? " Until an apply succeeds, the workers' token is not extended: it expires within ${var.token_ttl}, and new workers cannot join then." : ""
}

# Control plane

data "external" "cluster_file" {
  program = concat(local.bootstrap, ["config", "show", "--dir=${var.dir}"])
}

locals {
  spec      = jsondecode(base64decode(data.external.cluster_file.result.base64)).spec
  nodes     = local.spec.nodes
  addresses = { for node in local.nodes : node.name => node.addresses[0] if try(node.role, "") != "worker" }

  control_plane_command = concat(local.user_data, formatlist("--node=%s", keys(local.addresses)), var.control_plane_options)
}

# A plan changes nothing
data "external" "review" {
  program = concat(local.control_plane_command, ["--dry-run"])
}

# What the cluster was created with. It contains no secret, but is too long for a plan
resource "terraform_data" "first_settings" {
  triggers_replace = local.review.settings

  lifecycle {
    ignore_changes = all

    precondition {
      condition     = local.has_keys
      error_message = "The cluster file needs a new key, which must not be lost. Run `bootstrap render --dir ${var.dir}`, and commit the result.${local.token_warning}"
    }
  }
}

# Compares the cluster directory with the running cluster, or with its first settings if the API does not respond
data "external" "comparison" {
  program = local.has_keys ? concat(local.control_plane_command, ["--dry-run", "--compare=-"]) : local.nothing
  query   = { settings = local.first_settings }
}

locals {
  review   = jsondecode(base64decode(sensitive(data.external.review.result.base64)))
  has_keys = nonsensitive(local.review.settings != null)
  # a direct reference to the resource would postpone the comparison until the apply
  first_settings = terraform_data.first_settings.triggers_replace
  rejection      = try(jsondecode(base64decode(data.external.comparison.result.base64)).error, null)
  is_safe        = local.rejection == null
}

data "external" "guard" {
  program = local.nothing

  lifecycle {
    precondition {
      condition     = local.is_safe
      error_message = <<-END
        ${try(local.rejection.message, "")}

        Undo the edit, or make the change as described above. If the API is down and the cluster already has this change, or if no machine exists yet, add `-replace terraform_data.first_settings`.${local.token_warning}
      END
    }

    precondition {
      condition     = !local.has_bucket
      error_message = "With spec.userData.s3, each run would upload keys and give other user-data. Add --url to control_plane_options, and upload the files yourself.${local.token_warning}"
    }
  }
}

locals {
  has_bucket = contains(nonsensitive(keys(local.review)), "bucket")
  needs_run  = nonsensitive(local.review.needsRun)
  # you upload these files between the plan and the apply
  has_uploads = nonsensitive(local.review.secrets) == "fetch"
}

# Saves new certificates before a machine gets them. timestamp() postpones this until the apply
data "external" "control_plane_run" {
  program = local.has_keys && local.is_safe && !local.has_bucket && (local.needs_run || local.has_uploads) ? local.control_plane_command : local.nothing
  query   = { time = local.needs_run && !local.has_uploads ? timestamp() : "" }
}

locals {
  control_plane = jsondecode(base64decode(sensitive(lookup(data.external.control_plane_run.result, "base64", data.external.review.result.base64))))
}

module "control_plane" {
  source    = "./machine"
  for_each  = local.addresses
  name      = each.key
  address   = each.value
  user_data = one([for node in local.control_plane.nodes : node.base64 if node.node == each.key])

  depends_on = [data.external.guard]
}

# Waits for the API, applies objects such as CoreDNS and addons, and finishes the replacement of a machine
resource "terraform_data" "objects" {
  triggers_replace = concat([for machine in module.control_plane : machine.id], [var.applied_objects != "" ? var.applied_objects : nonsensitive(local.review.objectsDigest)])

  provisioner "local-exec" {
    command     = "bootstrap apply --objects --dir \"$DIR\" --yes --timeout 15m"
    environment = { DIR = var.dir }
  }
}

output "applied_objects" {
  value       = reverse(terraform_data.objects.triggers_replace)[0]
  description = "For replace-worker.sh: the digest of the API objects that were applied last"
}

# Workers

locals {
  pool_command = concat(local.user_data, ["--workers=pool", "--ttl=${var.token_ttl}"])
}

data "external" "pool" {
  count      = local.has_pool ? 1 : 0
  program    = concat(local.pool_command, ["--dry-run"])
  depends_on = [terraform_data.objects]
}

locals {
  needs_token = anytrue([for run in data.external.pool : lookup(jsondecode(base64decode(run.result.base64)), "needsRun", false)])
}

# Creates or extends the token during the apply, if it is missing or half of its lifetime has passed
data "external" "token" {
  program = local.needs_token ? local.pool_command : local.nothing
  query   = { time = local.needs_token ? timestamp() : "" }
}

locals {
  pool = [for run in data.external.pool : jsondecode(base64decode(sensitive(lookup(data.external.token.result, "base64", run.result.base64))))]
}

module "worker" {
  source    = "./machine"
  for_each  = var.workers
  name      = each.key
  user_data = local.pool[0].nodes[0].base64
}

locals {
  hostnames = { for name, machine in module.worker : name => try(machine.hostname, name) }

  requests_certificates = try(local.spec.nodeGroups.pool.kubelet.serverCertificates, local.spec.kubelet.serverCertificates, false) == true
}

# Kubernetes does not approve the serving certificates that kubelets request, as with the profile `hardened`
resource "terraform_data" "serving_certificates" {
  count            = local.requests_certificates && length(var.workers) > 0 ? 1 : 0
  triggers_replace = [for machine in module.worker : machine.id]

  provisioner "local-exec" {
    command     = "sh \"$MODULE/approve-workers.sh\" \"$DIR\" $HOSTS"
    environment = { MODULE = path.module, DIR = var.dir, HOSTS = join(" ", values(local.hostnames)) }
  }
}

output "workers" {
  value       = join("\n", [for name, hostname in local.hostnames : "${name} ${hostname}"])
  description = "For replace-worker.sh: a line with the name and the host name of each worker"
}

# A new machine can get another host name, but `nodes replace --retry` names the old Node. The state keeps that name for all checkouts
resource "terraform_data" "replaced_nodes" {
  triggers_replace = var.replaced_nodes

  lifecycle {
    ignore_changes = all

    precondition {
      condition     = var.replaced_nodes == "" || contains(var.workers, split(" ", var.replaced_nodes)[0])
      error_message = "${split(" ", var.replaced_nodes)[0]} is not in `workers`, so it would be destroyed without a replacement. Update your checkout, or apply its changes first."
    }
  }
}

output "replaced_nodes" {
  value       = terraform_data.replaced_nodes.triggers_replace
  description = "For replace-worker.sh: a line with the name of a worker and of a Node that it had, the latest first"
}

output "dir" {
  value       = var.dir
  description = "For replace-worker.sh: the cluster directory"
}

# Checks

data "external" "certificates" {
  program = concat(local.bootstrap, ["certs", "check", "--dir=${var.dir}"])
  # unlike depends_on, this also waits for a postponed data source
  query = { after = data.external.control_plane_run.id }
}

locals {
  certificates = jsondecode(base64decode(data.external.certificates.result.base64))
  # `user-data` renews certificates that expire soon, but only in the cluster directory
  expiring = [for old in nonsensitive(local.review.undelivered) : "${old.node} (${old.notAfter})" if old.state != "ok"]

  # the comparison leaves out warnings about changes that the cluster already has
  warnings       = try(jsondecode(base64decode(data.external.comparison.result.base64)).warnings, nonsensitive(local.review.warnings))
  later_warnings = setsubtract(flatten([for run in concat([local.control_plane], local.pool) : nonsensitive(run.warnings)]), nonsensitive(local.review.warnings))
}

# The data source hides what a successful program prints
check "user_data" {
  assert {
    condition     = length(local.warnings) == 0
    error_message = join("\n", local.warnings)
  }

  assert {
    condition     = length(local.later_warnings) == 0
    error_message = join("\n", local.later_warnings)
  }
}

check "renewal" {
  assert {
    condition     = !var.renewing || length(local.expiring) == 0
    error_message = "The installed certificates expire on ${join(", ", local.expiring)}, unless you have replaced these machines. Run `bootstrap certs check --live --dir ${var.dir}`."
  }
}

locals {
  # While the token is due, its ID is unknown in the plan. With autoscaling, the next checks then fail only after the apply has extended it
  ignores_expiry = var.renewing || (var.autoscaling ? data.external.token.id == "" : false)
  token_advice   = local.has_pool && !var.autoscaling ? "${local.token_warning} To extend it now, apply with -var renewing=true." : ""
}

output "kubeconfig" {
  value       = "${var.dir}/admin.conf"
  description = "Path of the kubeconfig for administrators"

  precondition {
    condition     = local.ignores_expiry || length(local.expiring) == 0
    error_message = "The installed certificates expire on ${join(", ", local.expiring)}. Replace these machines one at a time, with -var renewing=true: see \"Renew the certificates\" in the guide.${local.token_advice}"
  }

  precondition {
    condition     = local.ignores_expiry || length(local.expiring) > 0 || local.certificates.ok
    error_message = "A certificate or a CA needs attention. Run `bootstrap certs check --dir ${var.dir}`.${local.token_advice}"
  }
}
