#!/usr/bin/env bash
# Reads a hosts file, as editors, Windows and spreadsheets save it. Sourced by hosts.sh.
# shellcheck disable=SC2154 # file: of hosts.sh
set -euo pipefail

# The most nodes that a cluster file may have.
readonly most_hosts=256

# By node, from 1; index 0 is not used.
destinations=('') ports=('') addresses=('') directories=('')

bad_line() {
    fail "$file, line $1: $2; see cluster/hosts.example"
}

# The lines without byte order marks, comments, quotes, and the slots of MPI: a node takes all cores.
# All words that count are ASCII, so UTF-16 needs no more than its zero bytes dropped.
plain_lines() (
    export LC_ALL=C
    tr -d '\000\032' <"$file" | sed -E '1s/^(\xff\xfe|\xfe\xff)//; s/\xef\xbb\xbf//g; s/\r$//' | tr '\r' '\n' |
        sed -E 's/\xc2?\xa0/ /g; s/"//g; s/#.*//
            s/[[:space:],]+(max[-_])?slots[[:space:]]*=[[:space:]]*[0-9]+//gI
            s/[[:space:],;]+$//'
)

read_hosts() {
    local number=0 line words word
    while read -r line || [ -n "$line" ]; do
        number=$((number + 1))
        IFS=$' \t,' read -ra words <<<"$line"
        [ ${#words[@]} -gt 0 ] || continue
        # Commas part either the columns of one host, the second being its port, or several hosts.
        if [[ $line == *,* && ${words[1]:-} == *[!0-9-]* ]]; then
            for word in "${words[@]}"; do add_host $number "$word"; done
        else
            add_host $number "${words[@]}"
        fi
    done < <(plain_lines)
    [ ${#destinations[@]} -gt 1 ] || fail "$file lists no hosts"
}

# add_host LINE DESTINATION [PORT [ADDRESS [DIRECTORY]]]
add_host() {
    local number=$1 destination=$2 port=${3:--} address=${4:--} directory=${5:--}
    [ $# -le 5 ] || bad_line "$number" "more than four fields"
    [ ${#destinations[@]} -le $most_hosts ] || fail "$file lists more than $most_hosts hosts"
    case $destination in
    *';'*) bad_line "$number" "invalid destination: $destination (separate fields with spaces or commas)" ;;
    '' | -* | *[!A-Za-z0-9._@:-]*) bad_line "$number" "invalid destination: $destination" ;;
    *:*:*) ;;
    *:*) bad_line "$number" "$destination has an ambiguous suffix (port or slots); put the port in the second field" ;;
    esac
    if [ "$port" = - ]; then port=''; fi
    case $port in *[!0-9]* | ??????*) bad_line "$number" "invalid port: $port" ;; esac
    if [ "$address" = - ]; then address=$(address_of "${destination##*@}"); fi
    case $address in
    '') bad_line "$number" "cannot resolve ${destination##*@}; specify its address" ;;
    *[!0-9a-fA-F.:]*) bad_line "$number" "invalid address: $address" ;;
    esac
    if [ "$directory" = - ]; then directory=''; fi
    case $directory in '') ;; *[!A-Za-z0-9._/-]* | [!/]*) bad_line "$number" "invalid absolute path: $directory" ;; esac
    [[ " ${addresses[*]} " != *" $address "* ]] || bad_line "$number" "$address is listed twice, but a host can run only one node"
    destinations+=("$destination") ports+=("$port") addresses+=("$address") directories+=("$directory")
}

address_of() {
    getent ahosts "$1" | awk '{ print $1; exit }' || true
}
