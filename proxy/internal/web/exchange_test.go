package web

import (
	"reflect"
	"testing"
)

func TestExchangeStaysInItsSizeClass(t *testing.T) {
	const limit = 2296 // see exchange
	if size := reflect.TypeFor[exchange]().Size(); size > limit {
		t.Errorf("an exchange has %d bytes, want at most %d: put small fields together, or rare ones behind a pointer", size, limit)
	}
}
