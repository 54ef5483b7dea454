# One machine on Proxmox VE. Copy this file to machine/main.tf, and edit the locals. It has not run on Proxmox.
# Set PROXMOX_VE_ENDPOINT and PROXMOX_VE_API_TOKEN, and `options = ["--compress=none"]`.
# The provider uploads snippets over SSH to the Proxmox host, so also set PROXMOX_VE_SSH_USERNAME and PROXMOX_VE_SSH_AGENT=true.

terraform {
  required_providers {
    # disk.import_from needs 0.79
    proxmox = { source = "bpg/proxmox", version = ">= 0.79, < 1.0" }
  }
}

locals {
  # Put the control-plane machines on different hosts, such as { cp1 = "pve1", cp2 = "pve2", cp3 = "pve3" }
  host = lookup({}, var.name, "pve")
  # An uncompressed cloud image, in a datastore with the content type "import"
  image = "local:import/debian-13-genericcloud-amd64.qcow2"
  # It needs the content type "snippets". Anyone who can read them gets the keys of the cluster
  snippet_datastore = "local"
  # Begins the names of the snippets. Each cluster needs its own
  prefix         = "kubernetes"
  disk_datastore = "local-lvm"
  disk_gib       = 40
  cores          = 2
  memory_mib     = 4096
  # Workers get their addresses by DHCP
  bridge        = "vmbr0"
  prefix_length = 24
  gateway       = "10.0.0.1"
  dns_servers   = ["10.0.0.1"]
  # Public keys for the image's user, such as debian, who has no password. You need SSH for upgrades and after the loss of the quorum
  ssh_keys = []
}

variable "name" {
  type        = string
  description = "Host name"
}

variable "address" {
  type        = string
  default     = null
  description = "Fixed address of a control-plane machine. A worker can have any address"
}

variable "user_data" {
  type        = string
  sensitive   = true
  description = "User-data in base64"
}

# A VM does not start without its snippets, so they stay in place if you edit the locals. To move a machine, replace this resource and the VM
resource "terraform_data" "place" {
  triggers_replace = { host = local.host, datastore = local.snippet_datastore, prefix = local.prefix }

  lifecycle {
    ignore_changes = all
  }
}

locals {
  place = terraform_data.place.triggers_replace
  # The provider's user_account has no effect with a snippet for the user-data, so the keys are in the meta-data
  meta_data = yamlencode({ instance-id = var.name, local-hostname = var.name, public-keys = local.ssh_keys })
}

# Without `ignore_changes`, so that a new VM always gets current user-data. A running one keeps its instance-id, and does not run it again
resource "proxmox_virtual_environment_file" "snippet" {
  for_each     = toset(["user", "meta"])
  content_type = "snippets"
  datastore_id = local.place.datastore
  node_name    = local.place.host

  source_raw {
    file_name = "${local.place.prefix}-${var.name}-${each.key}.yaml"
    data      = each.key == "user" ? base64decode(var.user_data) : local.meta_data
  }
}

resource "proxmox_virtual_environment_vm" "machine" {
  name      = var.name
  node_name = local.place.host
  # without a guest agent, a shutdown could hang
  stop_on_destroy = true

  cpu {
    cores = local.cores
    type  = "x86-64-v2-AES"
  }

  memory {
    dedicated = local.memory_mib
  }

  disk {
    datastore_id = local.disk_datastore
    import_from  = local.image
    interface    = "scsi0"
    size         = local.disk_gib
  }

  network_device {
    bridge = local.bridge
  }

  operating_system {
    type = "l26"
  }

  # cloud images expect a serial console
  serial_device {}

  initialization {
    datastore_id      = local.disk_datastore
    user_data_file_id = proxmox_virtual_environment_file.snippet["user"].id
    meta_data_file_id = proxmox_virtual_environment_file.snippet["meta"].id

    dns {
      servers = local.dns_servers
    }

    ip_config {
      ipv4 {
        address = var.address == null ? "dhcp" : "${var.address}/${local.prefix_length}"
        gateway = var.address == null ? null : local.gateway
      }
    }
  }

  # Keep this. Otherwise new user-data, a new image or a new size stops all etcd members at the same time
  lifecycle {
    ignore_changes = all
  }
}

check "login" {
  assert {
    condition     = length(local.ssh_keys) > 0
    error_message = "Set ssh_keys in machine/main.tf before you create machines: upgrades and recovery need SSH. If you install a key in another way, delete this check."
  }
}

output "id" {
  value       = proxmox_virtual_environment_vm.machine.network_device[0].mac_address
  description = "Changes when the machine is created again, unlike the ID of the VM, which Proxmox reuses"
}
