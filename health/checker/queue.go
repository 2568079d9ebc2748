package checker

// queue is a heap of backends, ordered by when they are due.
type queue []*backend

func (q queue) Len() int           { return len(q) }
func (q queue) Less(i, j int) bool { return q[i].due.Before(q[j].due) }
func (q queue) Swap(i, j int) {
	q[i], q[j] = q[j], q[i]
	q[i].queueIndex, q[j].queueIndex = i, j
}

func (q *queue) Push(x any) {
	b := x.(*backend)
	b.queueIndex = len(*q)
	*q = append(*q, b)
}

func (q *queue) Pop() any {
	last := (*q)[len(*q)-1]
	(*q)[len(*q)-1] = nil
	*q = (*q)[:len(*q)-1]
	last.queueIndex = -1
	return last
}
