# Object lock, lifecycle and encryption through the AWS provider. The endpoint and the keys come from the environment.

terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
  backend "s3" {
    key                     = "data-services.tfstate"
    encrypt                 = true
    use_lockfile            = true
    use_path_style          = true
    skip_metadata_api_check = true
  }
}

provider "aws" {
  s3_use_path_style       = true
  skip_metadata_api_check = true
}

variable "days" {
  type = number
}

resource "aws_s3_bucket" "locked" {
  bucket              = "tofu-locked"
  object_lock_enabled = true
  force_destroy       = true
}

resource "aws_s3_bucket_object_lock_configuration" "locked" {
  bucket = aws_s3_bucket.locked.id
  rule {
    default_retention {
      mode = "GOVERNANCE"
      days = var.days
    }
  }
}

resource "aws_s3_bucket_server_side_encryption_configuration" "locked" {
  bucket = aws_s3_bucket.locked.id
  rule {
    apply_server_side_encryption_by_default {
      sse_algorithm = "AES256"
    }
  }
}

resource "aws_s3_object" "held" {
  bucket                        = aws_s3_bucket.locked.id
  key                           = "held.txt"
  content                       = "held"
  object_lock_legal_hold_status = "ON"
  object_lock_mode              = "GOVERNANCE"
  object_lock_retain_until_date = "${2100 + var.days}-01-01T00:00:00Z"
  force_destroy                 = true
  depends_on                    = [aws_s3_bucket_server_side_encryption_configuration.locked]
}

resource "aws_s3_bucket" "logs" {
  bucket        = "tofu-logs"
  force_destroy = true
}

resource "aws_s3_bucket_versioning" "logs" {
  bucket = aws_s3_bucket.logs.id
  versioning_configuration {
    status = "Enabled"
  }
}

# Enables object lock on an existing bucket.
resource "aws_s3_bucket_object_lock_configuration" "logs" {
  bucket = aws_s3_bucket_versioning.logs.bucket
}

resource "aws_s3_bucket_server_side_encryption_configuration" "logs" {
  bucket = aws_s3_bucket.logs.id
  rule {
    bucket_key_enabled       = true
    blocked_encryption_types = ["SSE-C"]
    apply_server_side_encryption_by_default {
      sse_algorithm = "aws:kms"
    }
  }
}

resource "aws_s3_object" "encrypted" {
  bucket                 = aws_s3_bucket_server_side_encryption_configuration.logs.bucket
  key                    = "encrypted.txt"
  content                = "version ${var.days}"
  server_side_encryption = "aws:kms"
}

resource "aws_s3_bucket_lifecycle_configuration" "logs" {
  bucket = aws_s3_bucket_versioning.logs.bucket

  rule {
    id     = "everything"
    status = "Enabled"
    filter {}
    expiration {
      expired_object_delete_marker = true
    }
    noncurrent_version_expiration {
      noncurrent_days           = var.days
      newer_noncurrent_versions = 3
    }
    abort_incomplete_multipart_upload {
      days_after_initiation = 7
    }
  }

  rule {
    id     = "prefix"
    status = "Enabled"
    filter {
      prefix = "tmp/"
    }
    expiration {
      days = var.days
    }
  }

  rule {
    id     = "tag"
    status = "Disabled"
    filter {
      tag {
        key   = "keep"
        value = "no"
      }
    }
    expiration {
      date = "2099-01-01T00:00:00Z"
    }
  }

  rule {
    id     = "and"
    status = "Enabled"
    filter {
      and {
        prefix                   = "big/"
        tags                     = { a = "1", b = "2" }
        object_size_greater_than = 1000
        object_size_less_than    = 1000000000
      }
    }
    transition {
      days          = 30
      storage_class = "STANDARD_IA"
    }
  }
}
