# One machine. Replace this file with one from ../providers, or write the script that it runs.
# Upgrades and recovery need SSH. Let the script install your key, or see "SSH keys" in ../README.md.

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

resource "terraform_data" "machine" {
  triggers_replace = { name = var.name, user_data = var.user_data }

  provisioner "local-exec" {
    command     = "printf %s \"$USER_DATA\" | base64 -d | sh machine.sh create \"$NAME\" $ADDRESS"
    environment = { NAME = var.name, ADDRESS = var.address, USER_DATA = self.triggers_replace.user_data }
  }

  provisioner "local-exec" {
    when        = destroy
    command     = "sh machine.sh delete \"$NAME\""
    environment = { NAME = self.triggers_replace.name }
  }

  # Keep this. Otherwise new user-data, a new image or a new size stops all etcd members at the same time
  lifecycle {
    ignore_changes = all
  }
}

output "id" {
  value       = terraform_data.machine.id
  description = "Changes when the machine is created again"
}
