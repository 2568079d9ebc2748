// Package netx has what package net lacks: this machine's own addresses, the comparison of listen addresses, the time
// limit of lookups, and the root certificates of the public authorities.
package netx
