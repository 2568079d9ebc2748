package node

import (
	"syscall"

	"github.com/edgeproxy/edgeproxy/proxy"
)

// maxConnections returns the maximum number of open client connections: the configured
// number (0: no limit), but not more than the file descriptors of this process allow. Each
// connection needs two.
func maxConnections(configured, listeners int) int {
	available := clientDescriptors(listeners) / 2
	if configured > 0 && configured < available {
		return configured
	}
	return available
}

// clientDescriptors returns the number of file descriptors that clients may take. The others are reserved for the
// services' listeners, the API, the database and everything else that must work when clients use the rest.
func clientDescriptors(listeners int) int {
	total := descriptors()
	const perWorker = 4 // a listener, two epoll descriptors and the descriptor that wakes it
	reserve := min(512+apiConnections()+listeners*(1+perWorker*proxy.Workers()), total/4)
	return max(total-reserve, 2)
}

// apiConnections returns the maximum number of open connections to the API.
func apiConnections() int { return min(descriptors()/8, 4096) }

// descriptors returns how many file descriptors this process may have. Go raises the soft limit to
// the hard one at start.
func descriptors() int {
	const unlimited = 1 << 30
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return unlimited
	}
	return int(min(uint64(limit.Cur), unlimited))
}
