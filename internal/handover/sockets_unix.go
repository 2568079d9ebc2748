//go:build unix

package handover

import (
	"os"
	"syscall"

	"github.com/coreos/go-systemd/v22/activation"
)

// streamPair returns two connected sockets. The second one is for the child process.
func streamPair() (local, remote *os.File, err error) { return socketPair(syscall.SOCK_STREAM) }

// Mailbox returns the two ends of a datagram socket pair. The reader receives each
// write to the writer as one whole message. Both ends can be passed to other processes.
func Mailbox() (reader, writer *os.File, err error) { return socketPair(syscall.SOCK_DGRAM) }

// socketBuffer is about the default of Linux. That of macOS limits a datagram to 2 KB.
const socketBuffer = 208 << 10

func socketPair(kind int) (*os.File, *os.File, error) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fds, err := syscall.Socketpair(syscall.AF_UNIX, kind, 0)
	if err != nil {
		return nil, nil, os.NewSyscallError("socketpair", err)
	}
	for _, fd := range fds {
		syscall.CloseOnExec(fd)
		for _, buffer := range []int{syscall.SO_SNDBUF, syscall.SO_RCVBUF} {
			_ = syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, buffer, socketBuffer) // the default serves small messages
		}
	}
	return os.NewFile(uintptr(fds[0]), "own"), os.NewFile(uintptr(fds[1]), "its"), nil
}

func closeOnExec(f *os.File) { syscall.CloseOnExec(int(f.Fd())) }

// fromSystemd returns the sockets of systemd's socket activation, or nil if there are
// none. A socket without FileDescriptorName= has the name of its unit.
func fromSystemd() *Inherited {
	files := activation.Files(true)
	if len(files) == 0 {
		return nil
	}
	e := &Inherited{}
	for _, f := range files {
		e.sockets = append(e.sockets, Socket{f.Name(), f})
	}
	return e
}
