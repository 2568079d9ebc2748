// Package regional has the decisions of the option regional_queues: whether a request waits for a slot in its own region,
// or leaves for another one.
//
// A request that leaves is a guest. It takes no slot at its own POP. A POP of the backend's region, its home, queues and
// counts it like an own request. So no slot is held during travel, and no claim has to cross between regions.
// The home serves guests from its own part of the region's slots. So in an overload, its own clients wait longer than
// those of the region's other POPs.
//
//	directory.SetOwn(loads)         // before each report; see Measure
//	directory.Learn(pop, at, loads) // from the report of another POP
//
//	request.Stay(directory.Own(app, ahead, now), unused) // a pick that has found its region full
//	if outlook, ok := directory.Outlook(app, farRegion, trip, now); ok {
//		request.Consider(outlook)
//	}
//	if request.Leaves() {
//		guest := directory.Send(request, now)
//	}
//
// Role says which POPs take the free slots of a backend. Package route applies all this to picks and reports, and
// package upstream has the messages between the two POPs.
package regional
