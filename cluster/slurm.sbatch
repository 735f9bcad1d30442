#!/usr/bin/env bash
# Runs a faasm node on every node of a Slurm allocation, without root; see docs/operations/containers.md.
#
# usage: sbatch --nodes=N [--mem=SIZE] cluster/slurm.sbatch [COMMAND...]
#
# With a command, it runs that against the cluster, and then stops the cluster. Without one, the cluster runs until the
# job is cancelled or reaches its time limit. The cluster's data is deleted in both cases.
#
# Each node uses the cores and memory that the job has on its machine. --mem=0 requests all memory. It is not set below,
# because sbatch would then reject --mem-per-cpu.
#
#   FAASM          the binary, on a shared file system (default: faasm in PATH)
#   FAASM_PORT     the TCP and UDP port of each node (default: derived from the job id)
#   FAASM_SCRATCH  a node-local directory for the data (default: $TMPDIR or /tmp)
#   FAASM_OPTIONS  a file with node settings, on a shared file system
#   FAASM_STORAGE  how many machines store data; the others run worker nodes (default: all)
#
#SBATCH --job-name=faasm
#SBATCH --ntasks-per-node=1
#SBATCH --exclusive
#SBATCH --time=1:00:00
set -euo pipefail

fail() {
    echo "faasm: $*" >&2
    exit 1
}

[ -n "${SLURM_JOB_ID:-}" ] || fail "submit this script with sbatch"
faasm=$(command -v "${FAASM:-faasm}") || fail "${FAASM:-faasm} was not found; set FAASM to the binary"
faasm=$(realpath "$faasm")
# Below the ephemeral ports, and different for the jobs that share a machine.
port=${FAASM_PORT:-$((20000 + SLURM_JOB_ID % 10000))}
run=$PWD/faasm-$SLURM_JOB_ID
readonly ready_seconds=180

addresses=()
for host in $(scontrol show hostnames "$SLURM_JOB_NODELIST"); do
    [[ $(scontrol --oneliner show node "$host") =~ NodeAddr=([^ ]+) ]] || fail "Slurm has no address for $host"
    addresses+=("${BASH_REMATCH[1]}")
done
storage=${FAASM_STORAGE:-${#addresses[@]}}
[[ $storage =~ ^[1-9][0-9]*$ ]] || fail "FAASM_STORAGE must be a positive number"
urls=$(printf "https://%s:$port," "${addresses[@]}")

# The token is passed in a file, because other users can read command lines.
mkdir -p "$run"
chmod 0700 "$run"
echo "faasm_$(od -An -N32 -tx1 /dev/urandom | tr -d ' \n')" >"$run/admin.token"
rm -f "$run/ca.pem" "$run/env"
unset FAASM_CLUSTER FAASM_TOKEN FAASM_CA FAASM_DATA_DIR

# Runs on each node. Its arguments are the binary, the run directory, the port, the number of storage nodes and all
# addresses.
run_node() {
    local faasm=$1 run=$2 port=$3 storage=$4 addresses=("${@:5}") data node status role='' IFS=,
    if [ "$SLURM_NODEID" -ge "$storage" ]; then role=--worker; fi
    # Slurm enforces the allocation only if the site has configured cgroups. Its sizes are in MiB.
    local memory=${SLURM_MEM_PER_NODE:-$((${SLURM_MEM_PER_CPU:-0} * ${SLURM_CPUS_ON_NODE:-0}))}
    # 0 means all memory. Less than a node's minimum is the placeholder of a site that does not track memory.
    if [ "$memory" -lt 256 ]; then memory=; fi
    data=$(mktemp -d "${FAASM_SCRATCH:-${TMPDIR:-/tmp}}/faasm-XXXXXX") || return
    # Slurm signals the node too. This shell must outlive it in order to delete the data.
    trap : TERM
    "$faasm" node --data-dir "$data" --token "$run/admin.token" ${role:+"$role"} \
        --initial-nodes "${addresses[*]:0:storage < 3 ? storage : 3}" \
        --advertise "${addresses[SLURM_NODEID]}" --http "0.0.0.0:$port" --quic "0.0.0.0:$port" \
        ${SLURM_CPUS_ON_NODE:+"--allocated-cores=$SLURM_CPUS_ON_NODE"} ${memory:+"--allocated-memory=${memory}MiB"} \
        ${FAASM_OPTIONS:+"--options=$FAASM_OPTIONS"} &
    node=$!
    if [ "$SLURM_NODEID" = 0 ]; then
        until [ -e "$data/node.toml" ] || ! kill -0 "$node" 2>/dev/null; do sleep 0.2; done
        cp "$data/certs/ca.pem" "$run/ca.pem"
    fi
    until wait "$node"; status=$?; ! kill -0 "$node" 2>/dev/null; do :; done
    rm -rf "$data"
    return "$status"
}

srun --nodes="${#addresses[@]}" --ntasks="${#addresses[@]}" --ntasks-per-node=1 --whole --overlap --cpu-bind=none \
    --no-kill --wait=0 --kill-on-bad-exit=0 --input=none --output="$run/%N.log" \
    bash -c "$(declare -f run_node); run_node \"\$@\"" faasm "$faasm" "$run" "$port" "$storage" "${addresses[@]}" &
step=$!

stop() {
    # This signals every step of the job, but not this script.
    scancel --signal=TERM "$SLURM_JOB_ID" 2>/dev/null || true
    wait "$step" || true
    rm -f "$run/admin.token" "$run/env"
}
trap stop EXIT
trap 'exit 143' TERM

export FAASM_TOKEN=$run/admin.token FAASM_CA=$run/ca.pem
for address in "${addresses[@]}"; do
    until "$faasm" functions --cluster "https://$address:$port" >/dev/null 2>&1; do
        kill -0 "$step" 2>/dev/null || fail "the nodes have exited; see their logs in $run"
        [ "$SECONDS" -lt "$ready_seconds" ] || fail "$address is not ready after $ready_seconds s; see its log in $run"
        sleep 1
    done
done

FAASM_CLUSTER=${urls%,} PATH=$(dirname "$faasm"):$PATH
export FAASM_CLUSTER
for name in FAASM_CLUSTER FAASM_TOKEN FAASM_CA; do
    printf 'export %s=%q\n' "$name" "${!name}"
done >"$run/env"
echo "The cluster of ${#addresses[@]} nodes is ready. To use it, run: source $run/env"
if [ $# -gt 0 ]; then "$@"; else wait "$step"; fi
