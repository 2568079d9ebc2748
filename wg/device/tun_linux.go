package device

import (
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/rs/zerolog"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/tun"
)

const tunPath = "/dev/net/tun"

func openTUN(cfg Config, log zerolog.Logger, fail func(error)) (tunnel, network, error) {
	nic, err := createTUN(cfg.Interface, cfg.MTU)
	if err != nil {
		return nil, nil, err
	}
	l := &systemLink{name: cfg.Interface, log: log}
	if l.link, err = netlink.LinkByName(cfg.Interface); err != nil {
		err = l.wrapError("cannot find the interface after creating it", err)
	} else {
		err = l.setUp(cfg.MTU)
	}
	if err != nil {
		nic.Close()
		return nil, nil, err
	}
	t, err := startUserspace(cfg, nic, log, fail)
	if err != nil {
		return nil, nil, err
	}
	return t, l, nil
}

// createTUN creates an interface that exists until it is closed or the process ends.
// wireguard-go's CreateTUN is not used, because it can take over an existing interface of
// that name.
func createTUN(name string, mtu int) (*filteredTUN, error) {
	fd, err := unix.Open(tunPath, unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, tunError(name, err)
	}
	ifr, err := unix.NewIfreq(name)
	if err == nil {
		ifr.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI | unix.IFF_VNET_HDR | unix.IFF_TUN_EXCL)
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, ifr)
	}
	if err != nil {
		unix.Close(fd)
		return nil, tunError(name, err)
	}
	file := os.NewFile(uintptr(fd), tunPath)
	inner, err := tun.CreateTUNFromFile(file, mtu)
	if err != nil {
		file.Close()
		return nil, tunError(name, err)
	}
	s := &filteredTUN{Device: inner, events: make(chan tun.Event), done: make(chan struct{})}
	s.relaying.Go(s.relayEvents)
	return s, nil
}

func tunError(name string, err error) error {
	switch {
	case errors.Is(err, unix.EBUSY), errors.Is(err, unix.EEXIST):
		return foreignError(name)
	case errors.Is(err, unix.ENOENT), errors.Is(err, unix.ENODEV), errors.Is(err, unix.ENXIO):
		return fmt.Errorf("cannot create TUN interface %s: %w", name, ErrNoTUN)
	case errors.Is(err, unix.EPERM), errors.Is(err, unix.EACCES):
		return fmt.Errorf("cannot create TUN interface %s: %w", name, ErrRights)
	}
	return fmt.Errorf("cannot create TUN interface %s: %w", name, err)
}

// filteredTUN hides from wireguard-go that the interface was down when it was created.
// Otherwise wireguard-go would close its UDP port right after opening it.
type filteredTUN struct {
	tun.Device
	events   chan tun.Event
	done     chan struct{}
	once     sync.Once
	relaying sync.WaitGroup
}

func (s *filteredTUN) Events() <-chan tun.Event { return s.events }

func (s *filteredTUN) relayEvents() {
	defer close(s.events)
	for e := range s.Device.Events() {
		if e&tun.EventMTUUpdate != 0 {
			select {
			case s.events <- tun.EventMTUUpdate:
			case <-s.done:
			}
		}
	}
}

// Close closes the interface and the channel of events.
func (s *filteredTUN) Close() error {
	s.once.Do(func() { close(s.done) })
	err := s.Device.Close()
	s.relaying.Wait()
	return err
}
