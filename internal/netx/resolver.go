package netx

import "time"

// LookupTimeout is the time limit for the lookup of a host name. The resolver waits 5 s for each server of
// /etc/resolv.conf, so this is enough to reach the third one.
const LookupTimeout = 15 * time.Second
