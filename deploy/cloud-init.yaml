#cloud-config
# A Debian or Ubuntu machine that joins a mesh at its first boot: docs/guides/scale-out.md#cloud-machines.
# Replace the key, the region, the name, the two addresses and the URL of the package.
# The machine keeps its disk, so the setting ephemeral stays off. For an autoscaler: docs/guides/scale-out.md.
#
# Behind 1:1 NAT, advertise_addr must be the public address. The machine can read it here:
#   AWS, with a token of IMDSv2:
#     http://169.254.169.254/latest/meta-data/public-ipv4
#   GCP, with the header "Metadata-Flavor: Google":
#     http://169.254.169.254/computeMetadata/v1/instance/network-interfaces/0/access-configs/0/external-ip
#
# NOT TRIED with cloud-init or in a cloud. The files and the service work on plain Debian.
write_files:
  - path: /etc/edgeproxy/cluster.key
    permissions: "0640"
    content: "PASTE THE SECRET"
  - path: /etc/edgeproxy/edgeproxy.yaml
    permissions: "0640"
    content: |
      region: us
      node_id: us-1
      advertise_addr: 198.51.100.7
      cluster_key: "@/etc/edgeproxy/cluster.key"
      join: 203.0.113.10:7946
      listen_addr: "off"
      api_addr: 127.0.0.1:8180
      api_token: "@/etc/edgeproxy/api.token"
runcmd:
  - curl -fsSLo /run/edgeproxy.deb https://packages.example.com/edgeproxy_2.0.0_amd64.deb
  - dpkg -i /run/edgeproxy.deb
  - (umask 027; edgeproxy keygen >/etc/edgeproxy/api.token)
  - chgrp -R edgeproxy /etc/edgeproxy
  - systemctl enable --now edgeproxy
