package clustertests

import "strings"

// slowTests matches the tests that take the most CPU time. They need nothing but Go, but with
// them go test ./... takes more than five minutes on two cores.
var slowTests = `^TestScenarios$/loopback/^(backend|clocks.*|deletes|disk|flapping|lossy|oneway|pause|rough|skew.*|upgrade)$|^Test(` + strings.Join([]string{
	// Faults of disks, files and peers.
	"BadPeer", "ClonedDisk", "ColdStart", "Damaged.*", "DatabaseOverwrittenInABadMoment", "DiskFaults", "EmptyDisk", "KillAndRestart",
	"Liar", "Nemesis", "OldCopyRestored", "PausedPOP", "RestoreUnderWrites", "SlowSync",
	// Members, and their start and end.
	"ExpelChecksKeys", "Members", "OwnSeed", "POPDrain", "Readiness", "RestartForgetsNoPOP", "SeedsThatDoNotAnswer", "SignalDuringTheStart",
	"UpgradeFails", "WrongKey",
	// Backends.
	"BackendKilled", "CheckerDies", "ChecksAreShared", "HeartbeatsThatAreNotSent", "Registration", "RegistrationsEnd", "StoppedBesideApp", "TakenOver",
	// Clients.
	"BanOutlivesAnUpgrade", "Clients", "ClosedApp", "EarlyDataReachesOneBackend", "OverlayClaims", "OverlayTunnels", "PrivateApp", "PublicZone.*",
	"QueryAttacks", "RequestAmongMany", "TelemetryTables", "ThroughPOPLikeDirect", "UnusableServiceIsNamed",
}, "|") + `)$`
