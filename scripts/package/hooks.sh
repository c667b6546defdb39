#!/bin/sh
# The steps of the .deb and the .rpm after unpacking and before removal: hooks.sh activate|remove
#
# A package manager replaces files under running processes, which still import modules and start children. So nothing
# runs from dist/, which it owns. Each installation gets hard links in versions/, and `current` leads to the newest.
# Purging deletes no data, which may hold the only copy of a CA. iptables is not bundled, because it must match the
# host's other firewall tools.
set -eu
umask 022
ROOT=/usr/lib/raftmesh
PROGRAM=/usr/bin/raftmesh
PROGRAMS="((/usr)?/s?bin/raftmesh |$ROOT/)" # all paths that lead to it
UPGRADE_PROXY='systemctl restart raftmesh-dp && raftmesh dp wait --upgraded && systemctl restart raftmesh-dp-rules'

is_booted() { [ -d /run/systemd/system ]; }

# A unit may also belong to a wheel or a tarball.
is_ours() { systemctl show --property ExecStart "$1" | grep -qE "[= ]$PROGRAMS"; }

is_running() { systemctl is-active --quiet "$1" && is_ours "$1"; }

proxy_instances() { systemctl list-units --all --plain --no-legend 'raftmesh-proxy@*' | cut -d ' ' -f 1; }

may_restart() {
    is_running "$1" || return 1
    # With this program, Debian's administrators forbid packages to restart services.
    if [ -x /usr/sbin/policy-rc.d ] && ! /usr/sbin/policy-rc.d "$1" restart; then
        echo "raftmesh: policy-rc.d forbids restarting $1, so it still runs the former version"
        return 1
    fi
}

delete_unused_versions() {
    for version in "$ROOT"/versions/*; do
        if [ "$version" != "$(readlink "$ROOT/current")" ] && ! grep -qsF "$version/" /proc/[0-9]*/cmdline; then
            rm -rf "$version"
        fi
    done
}

switch_version() {
    mkdir -p "$ROOT/versions"
    version=$(mktemp -d "$ROOT/versions/XXXXXX")
    cp --archive --link "$ROOT/dist/." "$version"
    chmod 755 "$version"
    ln -sfn "$version" "$ROOT/next"
    # After a power loss, the link must not lead to an incomplete directory.
    sync --file-system "$version"
    mv -T "$ROOT/next" "$ROOT/current"
}

restart_services() {
    for unit in $(proxy_instances); do
        if is_running "$unit"; then
            echo "raftmesh: $unit still runs the former version, because a restart interrupts it; restart it when another instance can take its traffic"
        fi
    done
    if may_restart raftmesh-cp.service; then
        systemctl restart raftmesh-cp
        # Other replicas may still be older. A new proxy gets other listeners from them, so each move would drain its ports.
        if is_running raftmesh-dp.service; then
            echo "raftmesh: the proxy of this host still runs the former version, because replicas are upgraded first;" \
                "when all of them are, run \`$UPGRADE_PROXY\`"
            return
        fi
    fi
    if may_restart raftmesh-dp.service; then
        systemctl restart raftmesh-dp
        # If the new Envoy fails, the former one serves on, and only this command says so.
        "$PROGRAM" dp wait --upgraded
    fi
    if may_restart raftmesh-dp-rules.service; then
        systemctl restart raftmesh-dp-rules
    fi
}

activate() {
    # Before the switch, so that a process which is just starting keeps its version.
    delete_unused_versions
    switch_version
    mkdir -p /etc/raftmesh
    [ -e /etc/raftmesh/config.yaml ] || touch /etc/raftmesh/config.yaml
    if command -v systemd-sysusers >/dev/null; then
        systemd-sysusers raftmesh.conf
    fi
    if [ -e /usr/local/bin/raftmesh ]; then
        echo "raftmesh: /usr/local/bin/raftmesh hides this package's command; see \`$PROGRAM docs start/installation\`"
    fi
    if is_booted; then
        systemctl daemon-reload
        restart_services
    fi
}

remove() {
    # Without the program, nothing would close the service's ports at the next boot.
    if grep -qsE "^ExecStart=$PROGRAMS" /etc/systemd/system/raftmesh-dp*.service; then
        echo "raftmesh: this host is in a mesh, and without the package its service's ports would be open to everybody;" \
            "stop the service or protect its ports, run \`raftmesh dp uninstall\`, and remove the package again" >&2
        exit 1
    fi
    if is_booted; then
        if is_ours raftmesh-backup.service; then
            systemctl disable --now raftmesh-backup.timer
        fi
        for unit in $(proxy_instances) raftmesh-cp.service; do
            if is_ours "$unit"; then
                systemctl disable --now "$unit"
            fi
        done
    fi
    rm -rf "$ROOT/current" "$ROOT/versions"
    echo "raftmesh: the settings in /etc/raftmesh and the data in /var/lib/raftmesh* are kept"
}

"$1"
