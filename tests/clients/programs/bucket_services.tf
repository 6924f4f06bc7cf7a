# Notifications, replication, website, logging, inventory, request payment and acceleration through the AWS provider.
# The endpoint and the keys come from the environment. The targets `hook` and `site-b` must exist.

terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

provider "aws" {
  s3_use_path_style       = true
  skip_metadata_api_check = true
}

# Selects the second value of each setting, so that updates are covered too.
variable "changed" {
  type = bool
}

resource "aws_s3_bucket" "this" {
  for_each      = toset(["source", "reports", "site"])
  bucket        = "tofu-${each.key}"
  force_destroy = true
}

locals {
  source  = aws_s3_bucket.this["source"]
  reports = aws_s3_bucket.this["reports"]
  site    = aws_s3_bucket.this["site"]
}

resource "aws_s3_bucket_website_configuration" "site" {
  bucket = local.site.id
  index_document {
    suffix = var.changed ? "home.html" : "index.html"
  }
  error_document {
    key = "404.html"
  }
  routing_rule {
    condition {
      key_prefix_equals = "v1/"
    }
    redirect {
      replace_key_prefix_with = "v2/"
    }
  }
  routing_rule {
    condition {
      http_error_code_returned_equals = "404"
    }
    redirect {
      host_name          = "old.example.com"
      protocol           = "https"
      http_redirect_code = "302"
      replace_key_with   = "missing.html"
    }
  }
}

resource "aws_s3_bucket_website_configuration" "json_rules" {
  bucket = local.source.id
  index_document {
    suffix = "index.html"
  }
  routing_rules = jsonencode([{ Condition = { KeyPrefixEquals = "docs/" }, Redirect = { ReplaceKeyPrefixWith = "" } }])
}

resource "aws_s3_bucket_website_configuration" "redirect" {
  bucket = local.reports.id
  redirect_all_requests_to {
    host_name = "example.com"
    protocol  = var.changed ? "https" : null
  }
}

resource "aws_s3_object" "moved" {
  bucket           = local.site.id
  key              = "moved.html"
  content          = ""
  website_redirect = "/index.html"
}

resource "aws_s3_bucket_request_payment_configuration" "source" {
  bucket = local.source.id
  payer  = var.changed ? "Requester" : "BucketOwner"
}

resource "aws_s3_bucket_accelerate_configuration" "source" {
  bucket = local.source.id
  status = var.changed ? "Suspended" : "Enabled"
}

resource "aws_s3_bucket_logging" "source" {
  bucket        = local.source.id
  target_bucket = local.reports.id
  target_prefix = var.changed ? "" : "source/"
}

resource "aws_s3_bucket_logging" "site" {
  bucket        = local.site.id
  target_bucket = local.reports.id
  target_prefix = "site/"
  target_object_key_format {
    partitioned_prefix {
      partition_date_source = var.changed ? "DeliveryTime" : "EventTime"
    }
  }
}

resource "aws_s3_bucket_inventory" "minimal" {
  bucket                   = local.source.id
  name                     = "minimal"
  enabled                  = var.changed
  included_object_versions = "Current"
  schedule {
    frequency = "Weekly"
  }
  destination {
    bucket {
      format     = "CSV"
      bucket_arn = local.reports.arn
    }
  }
}

resource "aws_s3_bucket_inventory" "full" {
  bucket                   = local.source.id
  name                     = "full"
  included_object_versions = "All"
  optional_fields          = ["Size", "LastModifiedDate", "ETag", "StorageClass", "ReplicationStatus", "EncryptionStatus"]
  filter {
    prefix = "data/"
  }
  schedule {
    frequency = var.changed ? "Weekly" : "Daily"
  }
  destination {
    bucket {
      format     = "CSV"
      bucket_arn = local.reports.arn
      prefix     = "inventory"
      encryption {
        sse_s3 {}
      }
    }
  }
}

resource "aws_s3_bucket_notification" "source" {
  bucket = local.source.id
  queue {
    queue_arn     = "arn:aws:sqs:us-east-1:000000000000:hook"
    events        = ["s3:ObjectCreated:*"]
    filter_prefix = "images/"
    filter_suffix = var.changed ? ".png" : ".jpg"
  }
  topic {
    id        = "removals"
    topic_arn = "arn:aws:sns:us-east-1:000000000000:hook"
    events    = ["s3:ObjectRemoved:Delete", "s3:ObjectRemoved:DeleteMarkerCreated"]
  }
  lambda_function {
    lambda_function_arn = "arn:aws:lambda:us-east-1:000000000000:function:hook"
    events              = ["s3:ObjectTagging:*"]
  }
}

resource "aws_s3_bucket_versioning" "source" {
  bucket = local.source.id
  versioning_configuration {
    status = "Enabled"
  }
}

resource "aws_s3_bucket_replication_configuration" "source" {
  bucket = aws_s3_bucket_versioning.source.bucket
  role   = "arn:aws:iam::000000000000:role/site-b"

  rule {
    id       = "prefix"
    priority = 1
    status   = "Enabled"
    filter {
      prefix = "data/"
    }
    delete_marker_replication {
      status = var.changed ? "Disabled" : "Enabled"
    }
    existing_object_replication {
      status = "Enabled"
    }
    destination {
      bucket = "arn:aws:s3:::replica"
    }
  }

  rule {
    id       = "tags"
    priority = 2
    status   = var.changed ? "Enabled" : "Disabled"
    filter {
      and {
        prefix = "tagged/"
        tags   = { a = "1", b = "2" }
      }
    }
    delete_marker_replication {
      status = "Disabled"
    }
    destination {
      bucket        = "arn:aws:s3:::replica"
      storage_class = "STANDARD_IA"
    }
  }

  rule {
    status = "Disabled"
    filter {}
    delete_marker_replication {
      status = "Disabled"
    }
    destination {
      bucket = "arn:aws:s3:::replica"
    }
  }
}
