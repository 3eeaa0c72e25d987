# The options of this member. The keys are the flags of `rallypoint --help`.
# Check a change, and then restart the member:
#   sudo runuser -u rallypoint -- rallypoint --check-config --config-file /etc/rallypoint/rallypoint.yaml
#   sudo systemctl restart rallypoint
#
# As it is, this file starts a cluster of one member that serves only this machine, on 127.0.0.1:2379.
# The first start decides the members. So for a cluster of three, fill in the section below BEFORE it.
# /usr/share/doc/rallypoint/manual/operations/install.md has the commands for a secured cluster.

data-dir: /var/lib/rallypoint

# Old revisions of keys are deleted after this time. With 0 they stay until the quota is full or a client compacts.
auto-compaction-retention: 1h

# The cluster. Each member has its own name and address, and the same initial-cluster.
# Without the certificates below, write http, and use only a network that you trust.
#name: n1
#listen-client-urls: https://0.0.0.0:2379
#listen-peer-urls: https://0.0.0.0:2380
#advertise-client-urls: https://10.0.0.1:2379
#initial-cluster: n1=https://10.0.0.1:2380,n2=https://10.0.0.2:2380,n3=https://10.0.0.3:2380

# TLS, with the files of `rallypoint certs create`. The group rallypoint must be able to read them.
#client-transport-security:
#  cert-file: /etc/rallypoint/n1.crt
#  key-file: /etc/rallypoint/n1.key
#peer-transport-security:
#  cert-file: /etc/rallypoint/n1.crt
#  key-file: /etc/rallypoint/n1.key
#  trusted-ca-file: /etc/rallypoint/ca.crt
#  allowed-cn: [rallypoint-member]
#peer-crl-file: /etc/rallypoint/crl.pem

# Clients must log in. The user root gets the password in this file.
#root-password-file: /etc/rallypoint/root-password

# The service can write only below /var/lib/rallypoint and /var/log/rallypoint. For another folder, give it to the user
# rallypoint, run `sudo systemctl edit rallypoint`, and add ReadWritePaths=FOLDER under [Service].
#audit-log: /var/log/rallypoint/audit.log
#backup-dir: /mnt/backups/rallypoint
