package config

// AnycastInterface is the network interface that has the addresses for a BGP speaker to announce.
const AnycastInterface = "edgeproxy0"
