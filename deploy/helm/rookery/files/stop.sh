#!/bin/sh
# Runs before this node is stopped, and waits while another one is down or still loads its data: without this one, too,
# the cluster might serve nobody. Then it drains the node. The node stops at the end of the script, also if that fails.
# $1: how many seconds both may take. $2: a host name that has an address while any node is ready and is not to stop.
set -eu
drain=240
end=$(($(date +%s) + $1 - drain)) told=""

others_serve() {
    status=$(rookery cluster status --data-dir "$ROOKERY_NODE_DATA_DIR") || exit 1
    # Without the tables.
    problem=${status%%NODE *}
    case "$status" in healthy:*) ;; *) return 1 ;; esac
    # The cluster takes some seconds to notice that a node is gone, and misses none that is removed to be replaced.
    while read -r node; do
        problem=$(rookery health "$node:7948" 2>&1) || return 1
    done < /etc/rookery/member/nodes
}

# A node that serves nobody is not needed, and nobody waits for others if all are to stop.
while rookery health > /dev/null 2>&1 && ! others_serve && getent hosts "$2" > /dev/null && [ "$(date +%s)" -lt "$end" ]; do
    if [ -z "$told" ]; then
        told=1
        # The log of a container is what its first process writes.
        echo "this node is to stop, and waits until the others serve: $problem" >> /proc/1/fd/2 || true
    fi
    sleep 1
done

if getent hosts "$2" > /dev/null; then
    rookery cluster drain --until-restart --timeout "${drain}s" --data-dir "$ROOKERY_NODE_DATA_DIR" || true
fi
