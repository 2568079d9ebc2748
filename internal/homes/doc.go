// Package homes has the decisions of the option regional_queues: whether a request waits for a slot in its own region,
// or leaves for another one.
//
// A request that leaves is a guest. It takes no slot at its own POP. A POP of the backend's region, its home, queues and
// counts it like an own request. So no slot is held during travel, and no claim has to cross between regions.
//
//	load := meter.Measure(own, now)         // each POP, for each report
//	directory.Learn(pop, at, loads)         // each report, also the own one
//
//	request.Stay(directory.Own(app, region, now))                   // a pick that has found its region full
//	outlook, ok := directory.Outlook(app, farRegion, trip, now)
//	request.Consider(outlook)
//	if request.Leaves() {
//		guest := directory.Send(&request, now)
//	}
//
// Role says which POPs take the free slots of a backend. Package route applies all this to picks and reports, and
// package guest has the messages between the two POPs.
package homes
