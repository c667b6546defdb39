# The files are packed as they are, and their libraries are not offered to other packages.
%global __os_install_post %{nil}
%global _build_id_links none
%global debug_package %{nil}

Name: raftmesh
Version: %{raftmesh_version}
Release: 1
Summary: Service-mesh control plane for Envoy that needs no database
License: Apache-2.0
AutoReqProv: no
Requires: glibc >= 2.31, libstdc++.so.6()(64bit), coreutils, grep
Recommends: ca-certificates, iproute, iptables, nftables

%description
The control plane, the proxy runner, Envoy and the command line, with their own Python.

%install
cp -a %{raftmesh_root}/usr %{buildroot}

%posttrans
# Only now are the former version's files gone.
/usr/lib/raftmesh/hooks.sh activate

%preun
[ "$1" != 0 ] || /usr/lib/raftmesh/hooks.sh remove

%postun
[ "$1" != 0 ] || [ ! -d /run/systemd/system ] || systemctl daemon-reload

%files
/usr/bin/raftmesh
/usr/lib/raftmesh
/usr/lib/systemd/system/*
/usr/lib/sysusers.d/*
/usr/share/man/man1/*
