#!/bin/sh
# Packs the installed tree /usr/lib/objstore into a Debian package in the directory $1.
# The `packaging` stage of deploy/image/Containerfile runs this from the source directory.
set -eu
umask 022

here=$(dirname "$0")
root=$(mktemp -d)
chmod 755 "$root"
version=$(/usr/lib/objstore/bin/python -I -c 'from importlib.metadata import version; print(version("objstore"))')
release=$(. /etc/os-release && echo "$ID${VERSION_ID-}")
minor=$(python3 -c 'import sys; print(sys.version_info.minor)')

mkdir -p "$1" "$root/usr/bin" "$root/usr/lib"
cp -a /usr/lib/objstore "$root/usr/lib/"
ln -s ../lib/objstore/bin/objstore-node "$root/usr/bin/"
install -D -m 644 -t "$root/lib/systemd/system" "$here"/*.service "$here"/*.timer
install -D -m 644 -t "$root/etc/objstore" "$here/objstore.toml"
install -D -m 644 LICENSE "$root/usr/share/doc/objstore/copyright"
install -D -m 755 -t "$root/DEBIAN" "$here/postinst" "$here/prerm" "$here/postrm"
echo /etc/objstore/objstore.toml > "$root/DEBIAN/conffiles"
(cd "$root" && find lib usr -type f -exec md5sum {} + > DEBIAN/md5sums)

# The compiled dependencies work with one minor version of Python only.
cat > "$root/DEBIAN/control" << END
Package: objstore
Version: $version-1+$release
Architecture: $(dpkg --print-architecture)
Maintainer: The objstore developers <objstore@localhost>
Installed-Size: $(du -sk "$root" | cut -f 1)
Depends: python3 (>= 3.$minor), python3 (<< 3.$((minor + 1))), adduser, ca-certificates, init-system-helpers, libstdc++6, procps
Suggests: etcd-server
Section: net
Priority: optional
Description: S3-compatible object store
 Serves the S3 API from one directory, several drives or a cluster of nodes,
 with a web console. Clusters also need etcd-server.
END
dpkg-deb --root-owner-group -Zzstd -z6 --build "$root" "$1"
rm -rf "$root"
