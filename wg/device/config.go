package device

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"github.com/edgeproxy/edgeproxy/wg"
)

// Mode defines where WireGuard runs.
type Mode string

const (
	Kernel   Mode = "kernel"   // in the Linux kernel: an interface of type wireguard
	TUN      Mode = "tun"      // in this process, on a TUN interface
	Netstack Mode = "netstack" // in this process, with its own TCP/IP stack: needs no privileges
)

// Reasons why Open fails. Callers can check for them and choose another mode. The error
// that Open returns also names the interface, port or address, and says what to do.
var (
	ErrRights      = errors.New("this WireGuard mode needs CAP_NET_ADMIN: run as root, grant the capability, or use --wg=netstack")
	ErrNoTUN       = errors.New("/dev/net/tun is missing: run modprobe tun, start the container with --device /dev/net/tun, or use --wg=netstack")
	ErrNoKernel    = errors.New("this kernel has no WireGuard: run modprobe wireguard, or use --wg=tun")
	ErrUnsupported = errors.New("needs Linux: use --wg=netstack")
	ErrForeign     = errors.New("exists and does not belong to this POP")
	ErrPortTaken   = errors.New("is already in use")
	ErrAddress     = errors.New("is already used by another interface")
	ErrMTU         = errors.New("MTU")
	ErrNoIPv6      = errors.New("IPv6 is disabled: run sysctl -w net.ipv6.conf.default.disable_ipv6=0, or start the container with --sysctl net.ipv6.conf.default.disable_ipv6=0")
)

// Config is the configuration of a device.
type Config struct {
	Mode       Mode
	Interface  string // for Netstack only the name of the socket for wg(8), which is left out if empty
	Port       uint16 // UDP port for IPv4 and IPv6; 0 means any, see Device.Port
	PrivateKey [32]byte
	Addresses  []netip.Prefix // own addresses, each with the prefix length of its network: 10.50.0.7/16 adds the connected route
	MTU        int            // 0 means wg.MTU
	Node       string         // name of this POP, which marks a kernel interface as ours
	Forward    bool           // forward packets between peers
}

const (
	overhead = 80 // of WireGuard over IPv6, see wg.MTU
	minMTU4  = 576
	minMTU6  = 1280 // RFC 8200, section 5
	maxMTU   = 65535 - overhead
)

// withDefaults returns cfg with its defaults. The error lists everything that is invalid.
func (cfg Config) withDefaults() (Config, error) {
	var errs []error
	if cfg.MTU == 0 {
		cfg.MTU = wg.MTU
	}
	switch cfg.Mode {
	case Kernel, TUN:
		if err := checkInterfaceName(cfg.Interface); err != nil {
			errs = append(errs, err)
		}
	case Netstack:
		if cfg.Interface != "" {
			if err := checkInterfaceName(cfg.Interface); err != nil {
				errs = append(errs, err)
			}
		}
	default:
		errs = append(errs, fmt.Errorf("WireGuard mode %q: want kernel, tun or netstack (--wg)", cfg.Mode))
	}
	if cfg.PrivateKey == ([32]byte{}) {
		errs = append(errs, errors.New("WireGuard private key: an all-zero key is invalid"))
	}
	errs = append(errs, checkAddresses(cfg.Addresses, cfg.MTU))
	return cfg, errors.Join(errs...)
}

func checkAddresses(addresses []netip.Prefix, mtu int) error {
	minMTU := minMTU4
	for _, a := range addresses {
		if !a.IsValid() || a.Addr().Is4In6() || a.Addr().Zone() != "" || a.Addr().IsUnspecified() || a.Addr().IsMulticast() {
			return fmt.Errorf("overlay address %s: want an IPv4 or IPv6 address with a prefix length, such as 10.50.0.7/16", a)
		}
		if a.Addr().Is6() {
			minMTU = minMTU6
		}
	}
	switch {
	case mtu < minMTU && minMTU == minMTU6:
		return fmt.Errorf("%w %d is too small for IPv6: set --wg-mtu to at least %d", ErrMTU, mtu, minMTU)
	case mtu < minMTU:
		return fmt.Errorf("%w %d is too small: set --wg-mtu to at least %d", ErrMTU, mtu, minMTU)
	case mtu > maxMTU:
		return fmt.Errorf("%w %d is too large: set --wg-mtu to at most %d", ErrMTU, mtu, maxMTU)
	}
	return nil
}

// checkInterfaceName returns an error for names that Linux rejects, or that contain a path
// or a pattern.
func checkInterfaceName(name string) error {
	if name == "" || len(name) > 15 || name == "." || name == ".." || strings.ContainsAny(name, "/:% \t\n\v\f\r\x00") {
		return fmt.Errorf("interface name %q: want 1 to 15 characters, no slash, colon, percent sign or space (--wg-interface)", name)
	}
	return nil
}

func foreignError(name string) error {
	return fmt.Errorf("interface %s %w: choose another name with --wg-interface, or remove the interface with \"ip link del %s\"", name, ErrForeign, name)
}

func portTakenError(port uint16) error {
	return fmt.Errorf("UDP port %d %w: choose another port with --wg-port", port, ErrPortTaken)
}

func deletedError(name string) error {
	return fmt.Errorf("interface %s was deleted outside edgeproxy", name)
}
