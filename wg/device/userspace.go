package device

import (
	"errors"
	"fmt"
	"sync"
	"syscall"
	"time"

	"github.com/rs/zerolog"
	"golang.zx2c4.com/wireguard/conn"
	wireguard "golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/tun"

	"github.com/edgeproxy/edgeproxy/wg"
)

// userspaceTunnel is wireguard-go in this process.
type userspaceTunnel struct {
	dev      *wireguard.Device
	socket   *uapiSocket // for wg(8); nil if there is none
	watching sync.WaitGroup
}

// startUserspace runs WireGuard on nic. It closes nic when it is closed, and also if it
// fails.
func startUserspace(cfg Config, nic tun.Device, log zerolog.Logger, fail func(error)) (*userspaceTunnel, error) {
	t := &userspaceTunnel{dev: wireguard.NewDevice(nic, conn.NewDefaultBind(), newLibraryLogger(log))}
	settings := encodeKey(cfg.PrivateKey) + fmt.Sprintf("listen_port=%d\n", cfg.Port)
	if err := t.dev.IpcSet(settings); err != nil {
		t.dev.Close()
		return nil, fmt.Errorf("cannot configure WireGuard: %w", err)
	}
	if err := t.dev.Up(); err != nil {
		t.dev.Close()
		if errors.Is(err, syscall.EADDRINUSE) {
			return nil, portTakenError(cfg.Port)
		}
		return nil, fmt.Errorf("cannot listen on UDP port %d: %w", cfg.Port, err)
	}
	if cfg.Interface != "" {
		var err error
		if t.socket, err = openUAPISocket(socketDir, cfg.Interface, t.dev.IpcHandle); err != nil {
			log.Debug().Err(err).Msg("cannot open the control socket for the wg command: wg show will not list this interface")
		}
	}
	t.watching.Go(func() {
		<-t.dev.Wait() // closed by close, or by wireguard-go if it cannot read
		fail(deletedError(cfg.Interface))
	})
	return t, nil
}

func (t *userspaceTunnel) configure(changes []wg.Change) error {
	if t.dev.IpcSet(encodeChanges(changes)) == nil {
		return nil
	}
	// wireguard-go stops at the first change that it rejects. Each one is applied by
	// itself, so that the others take effect.
	var errs []error
	for i := range changes {
		if err := t.dev.IpcSet(encodeChanges(changes[i : i+1])); err != nil {
			errs = append(errs, fmt.Errorf("cannot configure WireGuard peer %s: %w", changes[i].Name, err))
		}
	}
	return errors.Join(errs...)
}

func (t *userspaceTunnel) setKey(key [32]byte) error {
	if err := t.dev.IpcSet(encodeKey(key)); err != nil {
		return fmt.Errorf("cannot set the WireGuard private key: %w", err)
	}
	return nil
}

func (t *userspaceTunnel) status() (deviceStatus, error) {
	text, err := t.dev.IpcGet()
	if err != nil {
		return deviceStatus{}, fmt.Errorf("cannot read the state of WireGuard: %w", err)
	}
	return parseStatus(text)
}

func (t *userspaceTunnel) close() error {
	var err error
	if t.socket != nil {
		err = t.socket.close()
	}
	t.dev.Close()
	t.watching.Wait()
	return err
}

// newLibraryLogger returns a logger for wireguard-go that writes to log.
func newLibraryLogger(log zerolog.Logger) *wireguard.Logger {
	logWith := func(event func() *zerolog.Event) func(string, ...any) {
		return func(format string, args ...any) {
			if e := event(); e.Enabled() {
				e.Str("text", fmt.Sprintf(format, args...)).Msg("message from the WireGuard library")
			}
		}
	}
	// What wireguard-go logs as an error heals by itself, or is returned by Configure and
	// the like. It is repeated every few seconds for each peer.
	sampled := log.Sample(&zerolog.BurstSampler{Burst: 5, Period: time.Minute})
	warn := func(format string, args ...any) {
		event := sampled.Warn
		if len(args) > 0 && fmt.Sprint(args[len(args)-1]) == "no known endpoint for peer" {
			event = log.Debug // the peer must connect first, and has not yet
		}
		logWith(event)(format, args...)
	}
	return &wireguard.Logger{Verbosef: logWith(log.Debug), Errorf: warn}
}
