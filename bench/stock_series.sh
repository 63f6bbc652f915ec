#!/bin/sh
# stock_series.sh LAB_FILE REPORTS RUNS [DRILL...]: the series of scripts/compare-stock, on this host or in its guest.
# With EMULATED=yes, where each drill takes minutes, it leaves out two drills and stock OVN at its default timers.
set -eu
file=$1 reports=$2 runs=$3
shift 3
usual="gateway-power-off gateway-uplink-cut gateway-nexthop-cut"
[ -n "${EMULATED:-}" ] || usual="$usual gateway-cut-from-hosts gateway-no-flows"
drills=${*:-$usual}
# In the other default drills, stock OVN does not fail over. There is no outage to measure, so one run is enough.
repeated=${*:-gateway-power-off}
lab=compare$$
trap 'ovenbird lab down --name $lab' EXIT
trap 'exit 130' INT TERM
ovenbird lab up --name $lab --file "$file"
status=0 stock=$drills
for _ in $(seq "$runs"); do
    set -- "$drills" "$stock --baseline --same-timers"
    [ -n "${EMULATED:-}" ] || set -- "$@" "$stock --baseline"
    for column; do
        # shellcheck disable=SC2086 # several words
        ovenbird --lab $lab drill run $column --reports "$reports" || status=$?
        [ $status != 130 ] || exit 130
    done
    stock=$repeated
done
exit $status
