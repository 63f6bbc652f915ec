"""The workloads of this host: attachments, guests and live migration."""
