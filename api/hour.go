package api

// Hour is the response to GET /api/v1/hour: the numbers of open connections of all POPs in the last
// hour.
type Hour struct {
	Step        int64   `json:"step_secs"`   // time between two values
	Connections []int64 `json:"connections"` // the newest last; fewer if the POP has not run for an hour
	Age         float64 `json:"age_secs"`    // of the newest value in Connections
	Current     int64   `json:"current"`     // the connections now
}
