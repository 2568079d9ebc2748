package tables

import (
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// TLSKeys are the keys in the API of the options that only a backend with TLS can have.
var TLSKeys = []string{"tls_name", "trust"}

// CheckTLS returns a *mesh.FieldError if a backend has an option of TLS without TLS, or has TLS with a setting that
// forbids it. values has its options and its own proxy_protocol, by key of the API. service may be nil.
func CheckTLS(b mesh.Backend, values map[string]any, service *mesh.Service) error {
	for _, key := range TLSKeys {
		if text, _ := values[key].(string); text != "" && !b.Transport.IsTLS() {
			return &mesh.FieldError{Field: key, Message: "needs an address that begins with https://"}
		}
	}
	if !b.Transport.IsTLS() {
		return nil
	}
	if service != nil {
		b.ProxyOut = service.ProxyOut
	}
	own := sqlite.BackendOptions.Changed(nil, b.ID, map[string]any{"proxy_protocol": values["proxy_protocol"]})
	if err := b.ApplyOptions(own); err != nil {
		return err
	}
	return b.CheckTLS(service)
}
