// Package hashes has the hashes that all POPs must compute alike, in all releases.
package hashes

// Mix is SplitMix64 (Steele, Lea, Flood 2014). It derives a further random number from another one.
func Mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// Of is FNV-1a (Fowler, Noll, Vo). Unlike package hash/fnv, it needs no copy of the string.
func Of(s string) uint64 {
	h := uint64(14695981039346656037)
	for i := range len(s) {
		h = (h ^ uint64(s[i])) * 1099511628211
	}
	return h
}
