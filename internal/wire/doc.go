// Package wire has what the codecs of several packages share. It reads varints and data of an announced length, which a
// peer has sent and which may be malformed. OrEmpty keeps null out of the lists of JSON.
package wire
