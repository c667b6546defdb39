#!/usr/bin/env bash
# Installs the missing software of the differential suite from Debian, without starting any of it as a service.
# The arguments are more packages, which only long tests need.
set -euo pipefail

packages=(
    postgresql mariadb-server redis-server etcd-server etcd-client mosquitto mosquitto-clients nats-server
    nginx libnginx-mod-http-echo haproxy gunicorn uvicorn python3-websockets python3-redis python3-psycopg2 node-ws
    libhttpclient5-java libokhttp-java curl apache2-utils nghttp2-client nftables "$@"
)
command -v node >/dev/null || packages+=(nodejs)
command -v javac >/dev/null || packages+=(default-jdk-headless)

# Tests that start side by side would fail at the lock of apt.
exec 9<"$0"
flock 9

missing=()
for package in "${packages[@]}"; do
    [[ $(dpkg-query --show --showformat '${db:Status-Status}' "$package" 2>/dev/null) == installed ]] || missing+=("$package")
done
((${#missing[@]})) || exit 0

echo "installing ${missing[*]}"
# Debian starts a service when it is installed, unless this program forbids it.
policy=/usr/sbin/policy-rc.d
if [[ ! -e $policy ]]; then
    trap 'rm -f $policy' EXIT
    printf '#!/bin/sh\nexit 101\n' >$policy
    chmod +x $policy
fi
apt-get update -qq
DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
# Nor are they to start at the next boot.
for package in "${missing[@]}"; do
    rm -f /etc/systemd/system/multi-user.target.wants/{"$package","${package%-server}"}.service
    # RabbitMQ brings Erlang's port mapper.
    [[ $package != rabbitmq-server ]] || rm -f /etc/systemd/system/*.wants/epmd.{service,socket}
done
