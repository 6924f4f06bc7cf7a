# Runs as root on the booted system of test_debian_package.py, which has no network.
cd /check
trap 'journalctl --no-pager --unit "objstore*"' EXIT

key() { sed -n "s/^$1 *= *\"\(.*\)\"/\1/p" /var/lib/objstore/root-keys.toml; }
s3() {
    curl -fsS --aws-sigv4 aws:amz:us-east-1:s3 --user "$(key access_key):$(key secret_key)" \
        -H x-amz-content-sha256:UNSIGNED-PAYLOAD "$@"
}
has_data() { s3 http://127.0.0.1:9000/kept/large | cmp - large; }
property() { systemctl show --value --property "$1" objstore; }
admin() { runuser -u objstore -- objstore-node "$@" --config /etc/objstore/objstore.toml; }

# Installation returns when the service is ready.
dpkg --install objstore.deb
systemctl is-enabled objstore
head -c 20000000 /dev/urandom > large
admin bucket add kept
s3 -T large http://127.0.0.1:9000/kept/large
has_data
curl -fsS -o /dev/null http://127.0.0.1:9001/
test "$(stat -c '%U %a' /var/lib/objstore/root-keys.toml)" = 'objstore 600'
if journalctl --unit objstore | grep -F -e "$(key secret_key)"; then exit 1; fi
grep -q '^Seccomp:.2' "/proc/$(property MainPID)/status"
systemd-analyze security --threshold=20 objstore > security

# The timer starts the backup, with the options in backup.env.
install -d -o objstore -m 700 /mnt/backup/objstore
install -m 600 /dev/stdin /etc/objstore/backup.env << END
BACKUP_TO=/mnt/backup/objstore
BACKUP_OPTIONS="--then 'touch ../copied /var/cache/objstore/used'"
END
mkdir -p /var/lib/systemd/timers
touch --date '2 days ago' /var/lib/systemd/timers/stamp-objstore-backup.timer
systemctl enable --now objstore-backup.timer
until admin status | grep '^Last backup'; do
    if systemctl is-failed objstore-backup; then exit 1; fi
    sleep 1
done
rm /mnt/backup/objstore/copied /etc/objstore/backup.env

# A changed setting applies after a restart, and a reload leaves the server running.
echo 'workers = 2' >> /etc/objstore/objstore.toml
systemctl restart objstore
before=$(property MainPID)
systemctl reload objstore
has_data
test "$(property MainPID)" = "$before"

# An upgrade restarts the service and keeps the settings.
dpkg --install objstore.deb
test "$(property MainPID)" != "$before"
grep -q '^workers = 2' /etc/objstore/objstore.toml
has_data
test "$(property NRestarts)" = 0

# Purging removes the program and its settings, but not the data.
dpkg --purge objstore
test "$(property ActiveState)" = inactive
test ! -e /usr/lib/objstore
test ! -e /etc/objstore
dpkg --install objstore.deb
has_data

# The hardened service can also run etcd, as a node of a cluster.
(umask 077 && objstore-node cluster secret > /etc/objstore/cluster.key)
chown objstore /etc/objstore/cluster.key
cat >> /etc/objstore/objstore.toml << END
peer_address = "127.0.0.1:9002"
join = ["127.0.0.1"]
cluster_secret_file = "/etc/objstore/cluster.key"
END
systemctl restart objstore
pgrep --uid objstore etcd
has_data
install -d -o objstore /var/backups/objstore
systemctl start objstore-backup
admin status | grep '^Last backup'

# A startup error is not retried.
echo 'no_such_setting = 1' >> /etc/objstore/objstore.toml
if systemctl restart objstore; then exit 1; fi
test "$(property ActiveState) $(property ExecMainStatus)" = 'failed 2'
touch passed
