#!/usr/bin/env bash
# Virtual machines with Debian 12, its own kernel and systemd, under QEMU's software emulation. Sourced after lib.sh.
#
# The caller must be in a network namespace of its own, which has no route out. Each guest has two interfaces. One is
# connected to the other guests by a multicast socket on loopback. The other has QEMU's restricted user networking,
# which only forwards connections from the caller to the guest's ports 22 and 7001, at the guest's own address.
# shellcheck disable=SC2154 # the variables of lib.sh
set -euo pipefail

readonly guests=(1 2 3) subnet=10.83.0 guest_memory=2G
# A boot takes a minute on an idle machine.
readonly boot_seconds=900
debian_cache=$faasm_cache/debian-guests/$(sha256sum <"$repo/scripts/release-check.d/debian-image" | cut -c 1-16)
readonly debian_cache
readonly guest_ssh=(ssh -F "$work/ssh_config" -o ConnectTimeout=120)
emulators=()

address_of_guest() {
    echo "$subnet.1$1"
}

# Builds the image unless it is cached. This needs the network, so it runs outside the namespace.
prepare_debian_image() {
    if [ -d "$debian_cache" ]; then return; fi
    install_packages debootstrap debian-archive-keyring e2fsprogs openssh-client
    rm -rf "${debian_cache%/*}"
    unshare --mount --pid --kill-child "$repo/scripts/release-check.d/debian-image" "$debian_cache.part" $subnet
    mv "$debian_cache.part" "$debian_cache"
}

# The emulator comes from the same Debian release as the image, and runs with the libraries of that release.
start_emulator() { # GUEST
    local root=$debian_cache/root address
    local libraries=$root/usr/lib/x86_64-linux-gnu
    address=$(address_of_guest "$1")
    # The kernel's mitigations for speculative execution only slow an emulator down.
    local kernel_options="root=/dev/vda rw console=ttyS0 mitigations=off systemd.hostname=n$1"
    QEMU_MODULE_DIR=$libraries/qemu TMPDIR=$work "$libraries/ld-linux-x86-64.so.2" --library-path "$libraries" \
        "$root/usr/bin/qemu-system-x86_64" -L "$root/usr/share/qemu" -L "$root/usr/share/seabios" \
        -nodefaults -no-user-config -display none -accel tcg -cpu Nehalem -m $guest_memory \
        -serial "file:$step_dir/n$1-console.log" \
        -kernel "$debian_cache/vmlinuz" -initrd "$debian_cache/initrd.img" -append "$kernel_options" \
        -drive "file=$debian_cache/disk.img,format=raw,if=virtio,snapshot=on" -device virtio-rng-pci \
        -netdev "user,id=test,restrict=on,ipv6=off,hostfwd=tcp:$address:22-$address:22,hostfwd=tcp:$address:7001-$address:7001" \
        -device "virtio-net-pci,netdev=test,mac=52:54:00:00:00:0$1,romfile=" \
        -netdev socket,id=cluster,mcast=239.83.0.1:8300,localaddr=127.0.0.1 \
        -device "virtio-net-pci,netdev=cluster,mac=52:54:00:00:01:0$1,romfile=" </dev/null &
    emulators[$1]=$!
}

start_guests() {
    local guest
    ip link set lo up
    # QEMU gives the guest its gateway as the source of a connection only if that comes from the loopback address.
    ip route add local $subnet.0/24 dev lo src 127.0.0.1
    # Commands share connections, because a key exchange is slow under emulation.
    cat >"$work/ssh_config" <<CONFIG
IdentityFile "$debian_cache/client-key"
IdentitiesOnly yes
UserKnownHostsFile "$debian_cache/known_hosts"
BatchMode yes
ControlMaster auto
ControlPath "$work/%r@%h"
ControlPersist 1h
ServerAliveInterval 5
ServerAliveCountMax 60
CONFIG
    for guest in "${guests[@]}"; do start_emulator "$guest"; done
    for guest in "${guests[@]}"; do wait_for_boot "$guest" none; done
}

stop_guests() {
    if [ ${#emulators[@]} -eq 0 ]; then return; fi
    # An emulator may have exited already.
    kill "${emulators[@]}" 2>/dev/null || true
    wait "${emulators[@]}" || true
}

# on_guest GUEST COMMAND runs a shell command as root.
on_guest() {
    "${guest_ssh[@]}" "root@$(address_of_guest "$1")" "$2"
}

# A shared connection could belong to the previous boot.
boot_id() { # GUEST
    "${guest_ssh[@]}" -S none "root@$(address_of_guest "$1")" 'cat /proc/sys/kernel/random/boot_id'
}

wait_for_boot() { # GUEST PREVIOUS_BOOT_ID
    local deadline=$((SECONDS + boot_seconds)) id
    until id=$(boot_id "$1" 2>"$work/ssh.log") && [ "$id" != "$2" ]; do
        kill -0 "${emulators[$1]}" 2>/dev/null || fail "the emulator of n$1 has exited"
        ((SECONDS < deadline)) ||
            fail "n$1 did not boot in $boot_seconds s; see $step_dir/n$1-console.log. $(<"$work/ssh.log")"
        sleep 3
    done
    on_guest "$1" "timeout $boot_seconds systemctl is-system-running --wait" ||
        fail "systemd did not start all units on n$1: $(on_guest "$1" 'systemctl --failed --no-legend')"
}

# Reboots all guests at the same time.
reboot_guests() {
    local guest ids=()
    for guest in "${guests[@]}"; do ids[guest]=$(boot_id "$guest"); done
    # The delay lets ssh exit before its connection is closed. By default, a timer may fire a minute late.
    for guest in "${guests[@]}"; do
        on_guest "$guest" 'systemd-run --quiet --on-active=5 --timer-property=AccuracySec=100ms systemctl reboot'
    done
    rm -f "$work"/*@"$subnet".*
    for guest in "${guests[@]}"; do wait_for_boot "$guest" "${ids[guest]}"; done
}
