package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"syscall"
)

// Port is an address that a POP listens on.
type Port struct {
	Network string // tcp or udp
	Addr    netip.AddrPort
	Purpose string // such as "clients"
	Flag    string // flag or setting that changes the address
}

// CheckFree returns an error that names each port at which this machine cannot listen.
func CheckFree(ports []Port) error {
	var errs []error
	for _, p := range ports {
		if err := p.tryListen(); err != nil {
			errs = append(errs, p.explain(err))
		}
	}
	return errors.Join(errs...)
}

func (p Port) tryListen() error {
	if p.Network == "udp" {
		c, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(p.Addr))
		if err != nil {
			return err
		}
		return c.Close()
	}
	l, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(p.Addr))
	if err != nil {
		return err
	}
	return l.Close()
}

func (p Port) explain(err error) error {
	what := fmt.Sprintf("%s port %d (%s)", map[string]string{"tcp": "TCP", "udp": "UDP"}[p.Network], p.Addr.Port(), p.Purpose)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		option := "-ltnp"
		if p.Network == "udp" {
			option = "-lunp"
		}
		return fmt.Errorf("%s is in use: choose another port with %s, or stop the program that uses it (see \"ss %s 'sport = :%d'\")", what, p.Flag, option, p.Addr.Port())
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("%s: this machine does not have the address %s: choose another address with %s", what, p.Addr.Addr(), p.Flag)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%s: ports below 1024 need root: run this command with sudo", what)
	}
	return fmt.Errorf("%s: %w", what, err)
}
