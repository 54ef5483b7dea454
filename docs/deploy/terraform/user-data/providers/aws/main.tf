# One machine on AWS. Copy this file to machine/main.tf, and edit the locals. It has not run on AWS.
# Set AWS_REGION and your credentials, and `options = ["--provider=aws", "--distribution=debian"]`.
# With spec.cloudProvider, also read "AWS" in README.md.

terraform {
  required_providers {
    aws = { source = "hashicorp/aws", version = ">= 5.0" }
  }
}

locals {
  # IDs by address range. The machines download packages and images, so the subnets need a route to the internet
  subnets = { "10.0.0.0/24" = "subnet-00000000000000000" }
  # A route through an internet gateway needs a public address. Set this to false if the subnets use a NAT gateway
  has_public_address = true
  # They must allow all traffic between the machines, port 6443 from the load balancer and from this computer, and SSH
  security_groups = ["sg-00000000000000000"]
  instance_type   = "m6i.large"
  disk_gib        = 40
  # The name of a key pair for the user ubuntu. You need SSH for upgrades and after the loss of the quorum
  key_name = null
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

locals {
  ranges = keys(local.subnets)
  # A control-plane machine is in the subnet of its address. Workers are spread by their names
  range = (var.address == null
    ? element(local.ranges, parseint(substr(sha1(var.name), 0, 6), 16))
    : one([for range in local.ranges : range if cidrhost("${var.address}/${split("/", range)[1]}", 0) == cidrhost(range, 0)])
  )
}

data "aws_ami" "ubuntu" {
  most_recent = true
  owners      = ["099720109477"] # Canonical

  filter {
    name   = "name"
    values = ["ubuntu/images/hvm-ssd-gp3/ubuntu-noble-24.04-amd64-server-*"]
  }
}

resource "aws_instance" "machine" {
  ami                    = data.aws_ami.ubuntu.id
  instance_type          = local.instance_type
  subnet_id              = local.subnets[local.range]
  private_ip             = var.address
  vpc_security_group_ids = local.security_groups
  key_name               = local.key_name
  user_data_base64       = var.user_data
  tags                   = { Name = var.name }

  associate_public_ip_address = local.has_public_address

  root_block_device {
    volume_type = "gp3"
    volume_size = local.disk_gib
    encrypted   = true
  }

  # Only the host can read the user-data, which contains keys
  metadata_options {
    http_endpoint               = "enabled"
    http_tokens                 = "required"
    http_put_response_hop_limit = 1
  }

  # Keep `ignore_changes`. Otherwise new user-data, a new image or a new size stops all etcd members at the same time
  lifecycle {
    ignore_changes = all

    precondition {
      condition     = local.range != null
      error_message = "The address of ${var.name} is in none of the subnets in machine/main.tf."
    }
  }
}

check "login" {
  assert {
    condition     = local.key_name != null
    error_message = "Set key_name in machine/main.tf before you create machines: upgrades and recovery need SSH. If you install a key in another way, delete this check."
  }
}

output "id" {
  value       = aws_instance.machine.id
  description = "Changes when the machine is created again"
}

output "hostname" {
  value       = aws_instance.machine.private_dns
  description = "A worker registers with this name, such as ip-10-0-0-57"
}
