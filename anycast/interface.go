package anycast

// Interface is the network interface that has the addresses for a BGP speaker to announce.
const Interface = "edgeproxy0"
