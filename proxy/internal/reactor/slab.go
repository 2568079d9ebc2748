package reactor

// chunkSize is the number of entries that are allocated together.
const chunkSize = 64

// Slab stores values by id and reuses their memory. It allocates in chunks, never moves a
// value and never shrinks. Each use of an id gets a new generation, so that a late event for
// the previous user of an id is not mistaken for one of the next. The zero value is ready to
// use.
type Slab[T any] struct {
	chunks []*[chunkSize]entry[T]
	free   []uint32
	used   int
}

type entry[T any] struct {
	generation uint32 // odd while the entry is in use
	value      T
}

// Get reserves an unused id. The value is as it was at the last Put.
func (s *Slab[T]) Get() (id, generation uint32, v *T) {
	if len(s.free) == 0 {
		base := uint32(len(s.chunks) * chunkSize)
		s.chunks = append(s.chunks, new([chunkSize]entry[T]))
		for i := range uint32(chunkSize) {
			s.free = append(s.free, base+chunkSize-1-i) // low ids first, so that memory from a peak stays untouched
		}
	}
	id = s.free[len(s.free)-1]
	s.free = s.free[:len(s.free)-1]
	s.used++
	e := s.entry(id)
	e.generation++
	return id, e.generation, &e.value
}

// Put releases an id. It does not clear the value: the caller clears pointers in it.
func (s *Slab[T]) Put(id uint32) {
	s.entry(id).generation++
	s.free = append(s.free, id)
	s.used--
}

// At returns the value of an id that is in use.
func (s *Slab[T]) At(id uint32) *T { return &s.entry(id).value }

// Find returns the value of an id, or nil if it was released since it got this generation.
func (s *Slab[T]) Find(id, generation uint32) *T {
	if int(id) >= len(s.chunks)*chunkSize {
		return nil
	}
	if e := s.entry(id); e.generation == generation {
		return &e.value
	}
	return nil
}

func (s *Slab[T]) entry(id uint32) *entry[T] { return &s.chunks[id/chunkSize][id%chunkSize] }

// Len returns the number of ids in use.
func (s *Slab[T]) Len() int { return s.used }

// EachIn calls fn for every id in use in chunk i. It returns false if there is no such chunk.
// fn may release the id that it is called with, but must not call Get.
func (s *Slab[T]) EachIn(i int, fn func(id uint32, v *T)) bool {
	if i >= len(s.chunks) {
		return false
	}
	for j := range s.chunks[i] {
		if e := &s.chunks[i][j]; e.generation%2 == 1 {
			fn(uint32(i*chunkSize+j), &e.value)
		}
	}
	return true
}

// Each calls fn for every id in use. fn may release the id that it is called with, but must not
// call Get.
func (s *Slab[T]) Each(fn func(id uint32, v *T)) {
	for i := 0; s.EachIn(i, fn); i++ {
	}
}
