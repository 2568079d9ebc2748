package sni

// The extensions that are parsed.
const (
	extensionServerName = 0  // RFC 6066, 3
	extensionALPN       = 16 // RFC 7301, 3.1

	nameHost = 0
)

// cursor reads fields from the beginning of a message and removes them. Vectors begin with their
// length, in one or two bytes (RFC 8446, 3.4). Each method returns false if the message is too
// short.
type cursor []byte

func (c *cursor) skip(n int) bool {
	if len(*c) < n {
		return false
	}
	*c = (*c)[n:]
	return true
}

func (c *cursor) take(n int) ([]byte, bool) {
	b := *c
	if !c.skip(n) {
		return nil, false
	}
	return b[:n], true
}

func (c *cursor) uint16() (int, bool) {
	b, ok := c.take(2)
	if !ok {
		return 0, false
	}
	return int(b[0])<<8 | int(b[1]), true
}

func (c *cursor) vector8() ([]byte, bool) {
	n, ok := c.take(1)
	if !ok {
		return nil, false
	}
	return c.take(int(n[0]))
}

func (c *cursor) vector16() ([]byte, bool) {
	n, ok := c.uint16()
	if !ok {
		return nil, false
	}
	return c.take(n)
}

// parseMessage parses the body of a ClientHello (RFC 8446, 4.1.2). It returns an error if bytes
// follow the last vector. If the backend could read the message differently, a client could be
// routed by one name and served by another.
func parseMessage(b []byte) (hello Hello, err error) {
	c := cursor(b)
	if !c.skip(2 + 32) { // version and random
		return hello, errLengths
	}
	if id, ok := c.vector8(); !ok || len(id) > 32 {
		return hello, errLengths
	}
	if suites, ok := c.vector16(); !ok || len(suites)%2 != 0 {
		return hello, errLengths
	}
	if _, ok := c.vector8(); !ok { // compression
		return hello, errLengths
	}
	if len(c) == 0 {
		return hello, nil // extensions are optional before TLS 1.2
	}
	extensions, ok := c.vector16()
	if !ok || len(c) > 0 {
		return hello, errLengths
	}
	return parseExtensions(extensions)
}

func parseExtensions(c cursor) (hello Hello, err error) {
	var hasName, hasALPN bool
	for len(c) > 0 {
		kind, ok := c.uint16()
		if !ok {
			return Hello{}, errLengths
		}
		body, ok := c.vector16()
		if !ok {
			return Hello{}, errLengths
		}
		switch kind { // the backend handles the others, including GREASE (RFC 8701)
		case extensionServerName:
			if hasName {
				return Hello{}, errDuplicate
			}
			hasName = true
			hello.Name, err = parseServerName(body)
		case extensionALPN:
			if hasALPN {
				return Hello{}, errDuplicate
			}
			hasALPN = true
			hello.ALPN, err = parseProtocols(body)
		}
		if err != nil {
			return Hello{}, err
		}
	}
	return hello, nil
}

// parseServerName returns the only host name in the list. It ignores other types of names, as
// crypto/tls does: none have ever been defined.
func parseServerName(body cursor) (name string, err error) {
	list, ok := body.vector16()
	if !ok || len(body) > 0 {
		return "", errLengths
	}
	if len(list) == 0 {
		return "", errServerNames
	}
	found := false
	for c := cursor(list); len(c) > 0; {
		kind, ok := c.take(1)
		if !ok {
			return "", errLengths
		}
		host, ok := c.vector16()
		if !ok {
			return "", errLengths
		}
		if kind[0] != nameHost {
			continue
		}
		if found || len(host) == 0 {
			return "", errServerNames
		}
		found = true
		if name, err = normalizeHostName(host); err != nil {
			return "", err
		}
	}
	return name, nil
}

func parseProtocols(body cursor) ([]byte, error) {
	list, ok := body.vector16()
	if !ok || len(body) > 0 {
		return nil, errLengths
	}
	if len(list) == 0 {
		return nil, errProtocols
	}
	for c := cursor(list); len(c) > 0; {
		protocol, ok := c.vector8()
		if !ok {
			return nil, errLengths
		}
		if len(protocol) == 0 {
			return nil, errProtocols
		}
	}
	return list, nil
}
