package logwriter

import (
	"io/fs"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// nonblocking writes as many bytes as a file takes at once, and returns their number. It hides errors, because the
// blocking write of the rest meets them again.
type nonblocking interface {
	write(b []byte) int
}

// openNonblocking chooses the cheapest way to write to file. It cannot set O_NONBLOCK there: other processes share
// that flag, and the runtime would lose parts of a panic's report.
func openNonblocking(file *os.File) nonblocking {
	fd := int(file.Fd())
	switch info, err := file.Stat(); {
	case err != nil, info.Mode().IsRegular():
		return plain(fd)
	case info.Mode().Type() == fs.ModeSocket:
		return socket(fd)
	}
	reopened, err := unix.Open("/proc/self/fd/"+strconv.Itoa(fd), unix.O_WRONLY|unix.O_NONBLOCK|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	if err != nil { // it belongs to another user, or the system has no /proc
		return polled(fd)
	}
	return plain(reopened)
}

// plain is a regular file, or a pipe or terminal with O_NONBLOCK.
type plain int

func (fd plain) write(b []byte) int {
	n, _ := unix.Write(int(fd), b)
	return max(n, 0)
}

// socket is a connection, such as that to systemd's journal.
type socket int

func (fd socket) write(b []byte) int {
	n, _ := unix.SendmsgN(int(fd), b, nil, nil, unix.MSG_DONTWAIT)
	return max(n, 0)
}

// polled is a blocking pipe or terminal. It still blocks if another process fills it between the poll and the write.
type polled int

// pipeBuf is the number of bytes that a writable pipe takes without blocking, on Linux.
const pipeBuf = 4096

func (fd polled) write(b []byte) (written int) {
	for written < len(b) && fd.isWritable() {
		n := plain(fd).write(b[written:min(len(b), written+pipeBuf)])
		if n == 0 {
			break
		}
		written += n
	}
	return written
}

func (fd polled) isWritable() bool {
	for {
		if n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}, 0); err != unix.EINTR {
			return n > 0
		}
	}
}
