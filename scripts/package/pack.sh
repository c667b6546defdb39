#!/usr/bin/env bash
# Pack the result of tree.sh as a .deb, an .rpm and a tarball: scripts/package/pack.sh TREE DIRECTORY [GZIP_LEVEL]
# The same tree, tools and SOURCE_DATE_EPOCH (by default, the time of the last commit) give the same bytes.
set -euo pipefail
umask 022
tree=$(realpath "$1") output=$(realpath "$2") level=${3:-9}
cd "$(dirname "$0")"
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
version=$("$tree/bin/python3" -I -c 'from importlib.metadata import version; print(version("raftmesh"))')
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

root=$work/root
mkdir -p "$root"/usr/{bin,lib/raftmesh} "$output"
cp -a "$tree" "$root/usr/lib/raftmesh/dist"
install -m 755 hooks.sh "$root/usr/lib/raftmesh"
ln -s ../lib/raftmesh/current/bin/raftmesh "$root/usr/bin/raftmesh"
"$tree/bin/raftmesh" install systemd --dir "$root/usr/lib" --program /usr/bin/raftmesh >/dev/null
"$tree/bin/raftmesh" install man --dir "$root/usr/share/man" >/dev/null
gzip --no-name --recursive "$root/usr/share/man"
install -D -m 755 -t "$root/DEBIAN" debian/{postinst,prerm,postrm}
size_kb=$(du --summarize --apparent-size -k "$root/usr" | cut -f 1)
sed "s/@VERSION@/$version/; s/@SIZE@/$size_kb/" debian/control >"$root/DEBIAN/control"
find "$root" -exec touch --no-dereference --date "@$SOURCE_DATE_EPOCH" {} +

tar -c -C "$root/usr/lib/raftmesh" --sort=name --owner=0 --group=0 --numeric-owner --transform "s/^dist/raftmesh-$version/S" dist |
    gzip --no-name "-$level" >"$output/raftmesh-$version-linux-x86_64.tar.gz"

dpkg-deb --root-owner-group -Zgzip "-z$level" --build "$root" "$output/raftmesh_${version}_amd64.deb" >/dev/null

rpmbuild --quiet -bb raftmesh.spec --define "_topdir $work/rpm" --define "_binary_payload w$level.gzdio" \
    --define "raftmesh_version $version" --define "raftmesh_root $root" \
    --define "_buildhost localhost" --define "use_source_date_epoch_as_buildtime 1"
mv "$work"/rpm/RPMS/*/*.rpm "$output"
