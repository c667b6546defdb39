#!/usr/bin/env bash
# A real Kubernetes cluster of one or two nodes, with real pods, that needs no image registry. Run it as root.
# See docs/development/kubernetes-rig.md.
#
#   kubernetes.sh tools DIR                    install the programs from conda-forge into KUBE_TOOLS (needs micromamba)
#   kubernetes.sh check DIR                    try what a node needs of the kernel, and say what is missing
#   kubernetes.sh up DIR [--api-only]          start what does not run yet; --api-only: no node, so no pod ever runs
#   kubernetes.sh join DIR                     start the node `node2`, with the images of the first; it only runs pods that
#                                           name it or tolerate its taint. `run`, `stop` and `down` take DIR/node2 for it
#   kubernetes.sh run DIR COMMAND...           run a command on the node, with KUBECONFIG and PATH set
#   kubernetes.sh image DIR NAME [PATH[=TARGET]]...   an image of busybox, these files or folders, and their libraries;
#                                           ENTRYPOINT='["/usr/bin/app"]' sets its entry point, RUN_AS=1000 its user,
#                                           and FROM=NAME makes it a layer on top of an earlier image
#   kubernetes.sh stop DIR PART                kill one part, such as kube-apiserver; `up` starts it again
#   kubernetes.sh down DIR                     end everything and delete DIR/state; DIR/log stays
#
# Everything runs in network, mount, process and cgroup namespaces of its own, below one first process.
# KUBE_TOOLS is the folder of the programs (bin/kubelet, lib/cni/bridge, ...); by default DIR/tools.
# NODE_NETWORK is the file of a network namespace to use instead of a new one. Its eth0 must have the address NODE_IP.
# PODS is the range of the pods' addresses.
# shellcheck disable=SC2016,SC2001
set -euo pipefail
umask 022 # users other than root read the images; the keys have a folder of their own

[[ $# -ge 2 ]] || { sed -n '2,19s/^# \?//p' "$0" >&2; exit 2; }
self=$(realpath "$0") verb=$1 dir=$(realpath -m "$2")
shift 2
state=$dir/state log=$dir/log pki=$dir/state/pki
export KUBE_TOOLS=${KUBE_TOOLS:-$dir/tools}
export HELM_CACHE_HOME=$state/helm HELM_CONFIG_HOME=$state/helm HELM_DATA_HOME=$state/helm
export KUBECONFIG=$state/admin.kubeconfig KUBECACHEDIR=$state/cache PATH=$KUBE_TOOLS/bin:$PATH:/usr/sbin:/sbin
NODE_IP=${NODE_IP:-192.0.2.1} PODS=${PODS:-10.244.0.0/24} SERVICES=10.96.0.0/16
NODE=${NODE:-node} API_IP=${API_IP:-$NODE_IP} # the first node has the API server and the name server
SECOND_IP=198.51.100.2 SECOND_GATEWAY=198.51.100.1 SECOND_PODS=10.244.200.0/24
cgroup=kubernetes-$(cksum <<<"$dir" | cut -d' ' -f1)

[[ $verb == tools ]] || unset {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY # no proxy can be reached from the node

fail() { echo "kubernetes.sh: $*" >&2; exit 1; }

wait_for() { # SECONDS WHAT COMMAND...
    local end=$((SECONDS + $1)) what=$2
    shift 2
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < end)) || fail "timed out waiting for $what; logs are in $log"
        sleep 0.5
    done
}

# ---- outside: the namespaces ----------------------------------------------------------------------------------------

first_pid() { # prints nothing unless the recorded process is still the first process of this cluster
    local pid
    pid=$(cat "$state/first.pid" 2>/dev/null) || return 0
    if grep -qszxF "$dir" "/proc/$pid/cmdline" && grep -qszx _first "/proc/$pid/cmdline"; then echo "$pid"; fi
}

is_down() { [[ -z $(first_pid) ]]; }

inside() {
    is_down && fail "no cluster runs in $dir"
    # The shell joins the cluster's cgroups first: kubelet cannot run in a cgroup outside its cgroup namespace.
    sh -c 'while read -r c <&3; do echo $$ >"$c/node/cgroup.procs"; done 3<"$0"; exec "$@"' "$state/cgroups" \
        nsenter --target "$(first_pid)" --net --mount --pid --uts --ipc --cgroup --wdns="$PWD" "$@"
}

make_cgroups() { # one in each hierarchy, below that of the caller, so that the caller's limits apply
    local controllers path mount
    while IFS=: read -r _ controllers path; do
        if [[ -z $controllers ]]; then
            mount=$(findmnt -nfo TARGET -t cgroup2) || continue
            [[ $mount != /sys/fs/cgroup ]] || path=/ # cgroup v2 only: a cgroup with processes hands nothing down
        else
            mount=$(findmnt -nfo TARGET -t cgroup -O "$controllers") || continue
        fi
        path=$mount${path%/}/$cgroup
        mkdir -p "$path"
        if [[ $controllers == *cpuset* ]]; then
            cat "$path/../cpuset.cpus" >"$path/cpuset.cpus"
            cat "$path/../cpuset.mems" >"$path/cpuset.mems"
            echo 1 >"$path/cgroup.clone_children"
        fi
        # A cgroup has the CPU weight of one process, which starves the cluster's ten on a busy machine.
        [[ ! -f $path/cpu.shares ]] || echo 10240 >"$path/cpu.shares"
        mkdir -p "$path/node"
        echo "$path"
    done </proc/self/cgroup >"$state/cgroups"
}

remove_cgroups() {
    local path
    while read -r path; do
        [[ ! -d $path ]] || find "$path" -depth -type d -exec rmdir {} + || return 1
    done <"$state/cgroups"
}

start_namespaces() {
    local network=(unshare --net)
    [[ -z ${NODE_NETWORK:-} ]] || network=(nsenter "--net=$NODE_NETWORK")
    [[ ! -f $state/cgroups ]] || wait_for 60 "the processes of the last boot to end" remove_cgroups
    rm -f "$state"/*.pid "$state/prepared"
    make_cgroups
    setsid sh -c 'while read -r c <&3; do echo $$ >"$c/cgroup.procs"; done 3<"$0"
                  exec unshare --cgroup sh -c "$@"' "$state/cgroups" \
        'while read -r c <&3; do echo $$ >"$c/node/cgroup.procs"; done 3<"$0"; exec "$@"' "$state/cgroups" \
        "${network[@]}" unshare --mount --pid --uts --ipc --fork "$self" _first "$dir" </dev/null >"$log/first.log" 2>&1 &
    (wait_for 30 "the namespaces" test -e "$state/prepared") || fail "$(tail -n 3 "$log/first.log")"
}

# Runs in namespaces that end with it. Without this, a missing feature shows only as a timeout, minutes later.
check_kernel() {
    local scratch=$state/check controller
    need() { "${@:2}" >/dev/null 2>"$scratch/error" || fail "this machine lacks $1: $(head -n 1 "$scratch/error")"; }
    mkdir -p "$scratch"/{lower,upper,work,merged}
    need "veth devices" ip link add one type veth peer name two
    need "bridges" ip link add bridge0 type bridge
    need "the module br_netfilter" sysctl -w net.bridge.bridge-nf-call-iptables=1
    need "overlayfs in $dir" mount -t overlay overlay "$scratch/merged" \
        -o "lowerdir=$scratch/lower,upperdir=$scratch/upper,workdir=$scratch/work"
    need "seccomp" grep -q ^Seccomp: /proc/self/status
    need "/dev/kmsg, which kubelet reads" sh -c ': </dev/kmsg'
    for controller in cpu cpuset memory pids; do
        grep -qsw "$controller" /sys/fs/cgroup/cgroup.controllers ||
            need "the cgroup controller $controller" findmnt -t cgroup -O "rw,$controller"
    done
    need "modules of netfilter that kube-proxy and sidecars use" iptables-restore <<END
*nat
-A OUTPUT -p tcp -m owner --uid-owner 1 -m multiport --dports 1,2 -j REDIRECT --to-ports 1
-A OUTPUT -p tcp -m statistic --mode random --probability 0.5 -m comment --comment a -j DNAT --to-destination 127.0.0.1:1
-A POSTROUTING -m addrtype --dst-type LOCAL -j MARK --or-mark 1
-A POSTROUTING -m mark --mark 1 -j MASQUERADE --random-fully
COMMIT
*filter
-A OUTPUT -m conntrack --ctstate NEW -j REJECT
COMMIT
*raw
-A OUTPUT -p udp -j CT --zone 1
COMMIT
END
    (($(df --output=avail -BG "$dir" | tail -n 1 | tr -d ' G') >= 4)) || fail "this machine lacks 4 GB of free space in $dir"
}

# The second node is a set of namespaces like the first, with the same CA, at the other end of a veth pair.
join_second_node() {
    local second=$dir/node2 keys=$dir/node2/state/pki
    on_second() { API_IP=$NODE_IP NODE=node2 NODE_IP=$SECOND_IP PODS=$SECOND_PODS NODE_NETWORK='' "$self" "$1" "$second" "${@:2}"; }
    on_first_network() { nsenter --target "$(first_pid)" --net "$@"; }
    is_down && fail "no cluster runs in $dir"
    install -d -m 700 "$keys"
    cp "$pki"/ca.{crt,key} "$keys"
    on_second _namespaces
    if ! on_second run ip link show uplink >/dev/null 2>&1; then
        # The namespace of an earlier second node, and with it the link, stays until its last socket has timed out.
        on_first_network ip link delete node2 2>/dev/null || true
        on_first_network ip link add node2 type veth peer name uplink netns "$(cat "$second/state/first.pid")"
        on_first_network ip address add "$SECOND_GATEWAY/24" dev node2
        on_first_network ip link set node2 up
        on_first_network ip route add "$SECOND_PODS" via "$SECOND_IP"
        on_second run sh -c "ip address flush eth0 && ip address add $SECOND_IP/24 dev uplink && ip link set uplink up &&
            ip route replace default via $SECOND_GATEWAY"
    fi
    inside "$self" _keep_sources "$dir" "$SECOND_PODS"
    on_second run "$self" _keep_sources "$second" "$PODS"
    # shellcheck disable=SC2046
    inside ctr -n k8s.io images export "$second/state/images.tar" $(inside ctr -n k8s.io images list -q | grep -v ^sha256:)
    on_second run "$self" _join "$second"
}

# ---- inside: the first process --------------------------------------------------------------------------------------

first_process() {
    local pid mounts target type options setting
    read -r pid _ </proc/self/stat # /proc is still that of the machine, so this is the id as seen from outside
    echo "$pid" >"$state/first.pid"
    mount -t proc proc /proc
    hostname "$NODE"

    # Mount the cgroups again, so that the cluster's own cgroup is their root.
    mounts=$(findmnt -rno TARGET,FSTYPE,FS-OPTIONS -t cgroup,cgroup2)
    while read -r target type options; do
        umount "$target"
        mount -t "$type" -o "$(sed 's/,release_agent=[^,]*//' <<<"$options")" "$type" "$target"
    done <<<"$mounts"
    if [[ -f /sys/fs/cgroup/cgroup.controllers ]]; then
        sed 's/[^ ]\+/+&/g' /sys/fs/cgroup/cgroup.controllers >/sys/fs/cgroup/cgroup.subtree_control
    fi

    # kubelet, containerd and the CNI plugins have fixed paths in these folders.
    mount -t tmpfs -o mode=755 run /run
    mkdir -p "$state/lib"
    mount --bind "$state/lib" /var/lib
    mount --bind "$log" /var/log
    # kubelet sets these for the whole machine unless it reads the values that it wants.
    for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
        target=$(mktemp -p /run)
        echo "${setting#*=}" >"$target"
        mount --bind "$target" "/proc/sys/${setting%=*}"
    done
    echo "nameserver $API_IP" >/run/resolv.conf
    mount --make-rshared / # among the cluster's namespaces only: unshare has cut the link to the machine's mounts

    # The node needs an address other than loopback, and a default route to reach cluster IPs. It leads nowhere.
    if [[ -z ${NODE_NETWORK:-} ]]; then
        ip link set lo up
        ip link add eth0 type veth peer name nowhere
        ip address add "$NODE_IP/24" dev eth0
        ip link set nowhere up
        ip link set eth0 up
    fi
    ip route replace default dev eth0
    sysctl -qw net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1

    touch "$state/prepared"
    while :; do sleep infinity & wait; done # as process 1, bash collects the orphans
}

# ---- inside: keys and settings --------------------------------------------------------------------------------------

certificate() { # NAME SUBJECT [NAMES]; also writes a kubeconfig
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 -subj "$2" \
        -CA "$pki/ca.crt" -CAkey "$pki/ca.key" -keyout "$pki/$1.key" -out "$pki/$1.crt" \
        -addext basicConstraints=CA:FALSE -addext "subjectAltName=${3:-DNS:$1}" 2>/dev/null
    cat >"$state/$1.kubeconfig" <<END
{"apiVersion": "v1", "kind": "Config", "current-context": "rig",
 "contexts": [{"name": "rig", "context": {"cluster": "rig", "user": "$1"}}],
 "clusters": [{"name": "rig", "cluster": {"server": "https://$API_IP:6443", "certificate-authority": "$pki/ca.crt"}}],
 "users": [{"name": "$1", "user": {"client-certificate": "$pki/$1.crt", "client-key": "$pki/$1.key"}}]}
END
}

make_keys() {
    install -d -m 700 "$pki"
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 -subj /CN=rig \
        -addext keyUsage=keyCertSign -keyout "$pki/ca.key" -out "$pki/ca.crt" 2>/dev/null
    openssl genrsa -out "$pki/accounts.key" 2048 2>/dev/null
    certificate api /O=system:masters/CN=api \
        "IP:$NODE_IP,IP:10.96.0.1,DNS:kubernetes.default.svc,DNS:kubernetes.default.svc.cluster.local"
    certificate controllers /CN=system:kube-controller-manager
    certificate scheduler /CN=system:kube-scheduler
    make_node_keys
}

make_node_keys() {
    certificate node "/O=system:nodes/CN=system:node:$NODE" "IP:$NODE_IP"
    certificate proxy /CN=system:kube-proxy
    certificate admin /O=system:masters/CN=admin
}

write_node_settings() {
    mkdir -p "$state/cni"
    cat >"$state/cni/10-bridge.conflist" <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true, "ipMasq": true,
   "ipam": {"type": "host-local", "ranges": [[{"subnet": "$PODS"}]]}}]}
END
    cat >"$state/containerd.toml" <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "rig.test/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "$KUBE_TOOLS/lib/cni"
conf_dir = "$state/cni"
END
    cat >"$state/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: $pki/ca.crt}}
tlsCertFile: $pki/node.crt
tlsPrivateKeyFile: $pki/node.key
clusterDNS: [$API_IP]
clusterDomain: cluster.local
resolvConf: /run/resolv.conf
volumePluginDir: /var/lib/kubelet/volume-plugins
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0
imageGCHighThresholdPercent: 100 # an image that was collected cannot be pulled again
evictionHard: {memory.available: 50Mi}
END
    cat >"$state/Corefile" <<END
cluster.local {
    bind $NODE_IP
    kubernetes {
        kubeconfig $KUBECONFIG rig
    }
}
. {
    bind $NODE_IP
    template ANY ANY {
        rcode NXDOMAIN
    }
}
END
}

# ---- inside: the parts ----------------------------------------------------------------------------------------------

runs() { [[ -f $state/$1.pid ]] && kill -0 "$(cat "$state/$1.pid")" 2>/dev/null; }

start() { # PROGRAM ARGUMENTS..., unless it runs
    runs "$1" && return
    setsid "$@" </dev/null >>"$log/$1.log" 2>&1 &
    echo $! >"$state/$1.pid"
}

start_api() {
    # Without notices of progress, a watch of a kind that does not change gets no bookmarks.
    start etcd --data-dir /var/lib/etcd --listen-client-urls http://127.0.0.1:2379 \
        --advertise-client-urls http://127.0.0.1:2379 --listen-peer-urls http://127.0.0.1:2380 \
        --experimental-watch-progress-notify-interval 5s
    # shellcheck disable=SC2086
    start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$NODE_IP" \
        --service-cluster-ip-range "$SERVICES" --authorization-mode Node,RBAC --allow-privileged \
        --client-ca-file "$pki/ca.crt" --tls-cert-file "$pki/api.crt" --tls-private-key-file "$pki/api.key" \
        --kubelet-client-certificate "$pki/api.crt" --kubelet-client-key "$pki/api.key" \
        --kubelet-preferred-address-types InternalIP \
        --service-account-issuer https://kubernetes.default.svc.cluster.local \
        --service-account-key-file "$pki/accounts.key" --service-account-signing-key-file "$pki/accounts.key" \
        ${KUBE_APISERVER_FLAGS:-}
    wait_for 180 "the API server" kubectl get --raw /readyz
    start kube-controller-manager --kubeconfig "$state/controllers.kubeconfig" --leader-elect=false --secure-port 0 \
        --use-service-account-credentials --root-ca-file "$pki/ca.crt" \
        --service-account-private-key-file "$pki/accounts.key" --flex-volume-plugin-dir /var/lib/kubelet/volume-plugins
}

start_containerd() {
    write_node_settings
    start containerd --config "$state/containerd.toml"
    wait_for 60 containerd ctr version
}

start_kubelet() { # FLAGS...; also starts kube-proxy
    start kubelet --config "$state/kubelet.yaml" --kubeconfig "$state/node.kubeconfig" --node-ip "$NODE_IP" "$@"
    # Without the zeros, kube-proxy writes settings of conntrack that belong to the whole machine.
    start kube-proxy --kubeconfig "$state/proxy.kubeconfig" --cluster-cidr "$PODS" --oom-score-adj 0 \
        --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
}

start_node() {
    start_containerd
    if ! ctr -n k8s.io images list -q | grep -qx rig.test/pause:1; then
        # As process 1 of a pod, a program without a handler would ignore SIGTERM.
        ENTRYPOINT='["sh", "-c", "trap exit TERM INT; sleep 2147483647 & wait"]' make_image rig.test/pause:1
        make_image rig.test/busybox:1
    fi
    start_kubelet
    start kube-scheduler --kubeconfig "$state/scheduler.kubeconfig" --leader-elect=false --secure-port 0
    start coredns -conf "$state/Corefile"
    add_volumes
    wait_for 180 "the node" node_takes_pods
}

# The taint keeps away the pods of tests that expect one node, and those with volumes, which only the first node has.
start_second_node() {
    [[ -f $KUBECONFIG ]] || make_node_keys
    start_containerd
    ctr -n k8s.io images import "$state/images.tar" >/dev/null
    rm "$state/images.tar"
    start_kubelet --register-with-taints rig.test/second:NoSchedule
    wait_for 180 "the second node" node_takes_pods rig.test/second
}

node_takes_pods() { # [TAINT]
    [[ $(kubectl get node "$NODE" -o 'jsonpath={.spec.taints[*].key}{.status.conditions[?(@.type=="Ready")].status}') == "${1:-}True" ]]
}

# The bridge masquerades all that leaves the node, but pods must see each other's addresses. kube-proxy marks exceptions.
keep_sources() { # RANGE of the other node's pods
    local rule=(POSTROUTING -t nat -d "$1" -m mark ! --mark 0x4000/0x4000 -j ACCEPT)
    iptables -C "${rule[@]}" 2>/dev/null || iptables -I "${rule[@]}"
}

# Unbound claims get these. A volume is never used again, so the claim that replaces a deleted one is empty.
add_volumes() {
    local available name
    available=$(kubectl get persistentvolumes -o 'jsonpath={.items[?(@.status.phase=="Available")].kind}' | wc -w)
    mkdir -p "$state/volumes"
    {
        echo '{"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "kubernetes.io/no-provisioner",
          "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}}'
        for _ in $(seq "$available" 23); do
            name=$(basename "$(mktemp -d -p "$state/volumes" XXXXXXXX)") && chmod 755 "$state/volumes/$name"
            cat <<END
{"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "local-${name,,}"},
 "spec": {"storageClassName": "local", "capacity": {"storage": "100Gi"}, "accessModes": ["ReadWriteOnce"],
  "local": {"path": "$state/volumes/$name"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [
   {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}]}}}}
END
        done
    } | kubectl apply --server-side --validate=false -f - >/dev/null
}

# ---- inside: images -------------------------------------------------------------------------------------------------

make_layer() { # ROOT [PATH[=TARGET]]...
    local root=$1 item library
    shift
    mkdir -p "$root"/{usr/bin,usr/sbin,usr/lib,usr/lib64}
    for item in bin sbin lib lib64; do ln -s "usr/$item" "$root/$item"; done
    if [[ -z ${FROM:-} ]]; then
        mkdir "$root"/{etc,run,var} && mkdir -m 1777 "$root/tmp"
        ln -s ../run "$root/var/run"
        printf 'root:x:0:0::/:/bin/sh\n' >"$root/etc/passwd"
        cp /etc/ld.so.cache "$root/etc" # libraries keep their paths, which need not be among the default ones
        set -- "$(command -v busybox)=/usr/bin/busybox" "$@"
    fi
    for item in "$@"; do
        mkdir -p "$root$(dirname "${item#*=}")"
        cp -RLT --preserve=timestamps "${item%%=*}" "$root${item#*=}" # Python compares the times of its sources
    done
    chmod -R a+rX "$root" # whatever the umask of the checkout was
    { (($# == 0)) || find -L "${@%%=*}" -type f \( -perm -u+x -o -name '*.so*' \) -exec ldd {} + 2>/dev/null || true; } |
        { grep -oP '\s\K/\S+(?= \(0x)' || true; } | sort -u | while read -r library; do
        install -D "$library" "$root$library"
    done
    [[ -n ${FROM:-} ]] || for item in $(busybox --list); do
        [[ -e $root/usr/bin/$item ]] || ln -s busybox "$root/usr/bin/$item"
    done
}

add_blob() { # FOLDER TYPE; stores the standard input, and prints its descriptor
    local digest
    digest=$(tee "$1/blob" | openssl dgst -sha256 -r | cut -d' ' -f1)
    echo "\"mediaType\": \"application/vnd.oci.image.$2\", \"digest\": \"sha256:$digest\", \"size\": $(stat -c%s "$1/blob")"
    mv "$1/blob" "$1/blobs/sha256/$digest"
}

make_image() { # NAME [PATH[=TARGET]]...; the archive leaves out the layers of FROM, which containerd has
    local name=$1 work config manifest
    shift
    work=$(mktemp -d -p "$state")
    mkdir -p "$work/blobs/sha256" "$state/images"
    make_layer "$work/root" "$@"
    [[ -z ${FROM:-} ]] || cp "$state/images/${FROM//\//_}" "$work/layers"
    echo "{$(tar -C "$work/root" -c . | add_blob "$work" layer.v1.tar)}" >>"$work/layers"
    config=$(add_blob "$work" config.v1+json <<END
{"os": "linux", "architecture": "$(dpkg --print-architecture)",
 "rootfs": {"type": "layers", "diff_ids": [$(grep -o '"sha256:[^"]*"' "$work/layers" | paste -sd,)]},
 "config": {"Env": ["PATH=/opt/raftmesh/bin:/usr/sbin:/usr/bin"], "User": "${RUN_AS:-}", "Entrypoint": ${ENTRYPOINT:-null}}}
END
    )
    manifest=$(add_blob "$work" manifest.v1+json <<<"{\"schemaVersion\": 2, \"config\": {$config},
        \"mediaType\": \"application/vnd.oci.image.manifest.v1+json\", \"layers\": [$(paste -sd, "$work/layers")]}")
    echo "{\"schemaVersion\": 2, \"manifests\": [{$manifest, \"annotations\": {\"io.containerd.image.name\": \"$name\"}}]}" \
        >"$work/index.json"
    echo '{"imageLayoutVersion": "1.0.0"}' >"$work/oci-layout"
    tar -C "$work" -c oci-layout index.json blobs | ctr -n k8s.io images import - >/dev/null
    mv "$work/layers" "$state/images/${name//\//_}"
    rm -rf "$work"
}

# ---- the commands ---------------------------------------------------------------------------------------------------

case $verb in
tools)
    [[ ! -x $KUBE_TOOLS/bin/kubelet || ! -x $KUBE_TOOLS/bin/helm ]] || exit 0
    command -v micromamba >/dev/null || fail "micromamba is missing; docs/development/kubernetes-rig.md says what to put into $KUBE_TOOLS"
    timeout 600 micromamba create -y -q -p "$KUBE_TOOLS" --override-channels -c conda-forge \
        kubernetes-{server,node,client}=1.34.3 kubernetes-helm=4.2.0 cni-plugins=1.3.0 coredns=1.8.4 etcd=3.4.16
    ;;
check)
    for path in "$dir" "$KUBE_TOOLS" "$self"; do
        [[ ! $path =~ ^/(run|var/lib|var/log)/|\  ]] || fail "$path contains a space, or is in a folder that the node replaces"
    done
    mkdir -p "$state"
    unshare --net --mount --pid --uts --ipc --cgroup --fork --mount-proc "$self" _check "$dir"
    rm -rf "$state/check"
    ;;
up)
    needed=(kube-apiserver kube-controller-manager kubectl etcd openssl ip sysctl)
    [[ ${1:-} == --api-only ]] || needed+=(kubelet kube-scheduler kube-proxy coredns containerd ctr runc iptables busybox)
    for program in "${needed[@]}"; do
        command -v "$program" >/dev/null || fail "$program is missing. Run: $0 tools $dir;" \
            "apt-get install containerd runc iptables iproute2 procps busybox-static openssl"
    done
    mkdir -p "$state" "$log"
    [[ -f $KUBECONFIG ]] || make_keys
    is_down && start_namespaces
    inside "$self" _up "$dir" "$@"
    ;;
join) join_second_node ;;
run) inside "$@" ;;
image) inside "$self" _image "$dir" "$@" ;;
stop) inside sh -c 'p=$(cat "$0"); kill -9 $p; while kill -0 $p 2>/dev/null; do sleep 0.1; done' "$state/$1.pid" ;;
down)
    [[ ! -d $dir/node2/state ]] || "$self" down "$dir/node2"
    # When process 1 of a namespace ends, the kernel ends all others; mounts, links and rules go with them.
    is_down || kill -9 "$(first_pid)"
    [[ ! -f $state/cgroups ]] || wait_for 60 "the processes to end" remove_cgroups
    rm -rf --one-file-system "$state"
    ;;
_check) check_kernel ;;
_first) first_process ;;
_namespaces)
    mkdir -p "$log"
    ! is_down || start_namespaces
    ;;
_keep_sources) keep_sources "$1" ;;
_join) start_second_node ;;
_up)
    start_api
    [[ ${1:-} == --api-only ]] || start_node
    wait_for 120 "the controllers" kubectl get serviceaccount default
    ;;
_image) make_image "$@" ;;
*) fail "unknown command: $verb" ;;
esac
