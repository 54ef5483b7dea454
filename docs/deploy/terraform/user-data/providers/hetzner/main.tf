# One machine in the Hetzner Cloud. Copy this file to machine/main.tf, and edit the locals. It has not run at Hetzner.
# Set HCLOUD_TOKEN, and `options = ["--provider=hetzner"]`. With that option, the user-data configures a private network that cloud-init has missed.
# The machines also have public addresses, so set spec.nodeGroups.pool.nodeSubnet to the range of the private subnet.

terraform {
  required_providers {
    # network.subnet_id needs 1.63
    hcloud = { source = "hetznercloud/hcloud", version = "~> 1.63" }
  }
}

locals {
  # The ID of an hcloud_network_subnet: the ID of its network, and its range
  subnet_id = "1234567-10.0.0.0/24"
  # Firewalls filter only the public addresses. Without one, the API and the kubelets are open to the internet
  firewall_ids = [1234567]
  location     = "nbg1"
  server_type  = "ccx13"
  # It must use systemd-networkd, as Ubuntu does, or configure an interface that is attached during the boot
  image = "ubuntu-24.04"
  # Names of your project's SSH keys, for the user root. You need SSH for upgrades and after the loss of the quorum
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

resource "hcloud_server" "machine" {
  name         = var.name
  server_type  = local.server_type
  image        = local.image
  location     = local.location
  ssh_keys     = local.ssh_keys
  firewall_ids = local.firewall_ids
  user_data    = base64decode(var.user_data)

  network {
    subnet_id = local.subnet_id
    ip        = var.address
    alias_ips = []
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
  value       = hcloud_server.machine.id
  description = "Changes when the machine is created again"
}
