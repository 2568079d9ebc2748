package clustertests

import "strings"

// slowTests matches the tests that take the most CPU time. They need nothing but Go, but with
// them go test ./... takes more than five minutes on two cores.
var slowTests = `^TestScenarios$/loopback/^(` + slowScenarios + `)$|^Test(` + strings.Join([]string{
	// Faults of disks, files and peers.
	"BackupAndRestore", "BadPeer", "ClonedDisk", "ColdStart", "Damaged.*", "Database.*", "DataOfAnotherMesh", "DiskFaults", "EditsWithTheDaemonDown",
	"EmptyDisk", "FileOfAnother", "KillAndRestart", "Liar", "Locked.*", "Nemesis", "OldCopyRestored", "PausedPOP", "RestoreUnderWrites", "SlowSync",
	// Members, and their start and end.
	"ExpelChecksKeys", "Members", "OwnSeed", "POPDrain", "Readiness", "RestartForgetsNoPOP", "SeedsThatDoNotAnswer", "SettingsThatMustAgree",
	"FirstSync.*", "SignalDuringTheStart", "StartUp", "Twin", "UpgradeFails", "WrongKey",
	// Backends.
	"AppAtPOP", "BackendKilled", "CheckerDies", "ChecksAreShared", "HeartbeatsThatAreNotSent", "LoopbackWithoutPOP", "LossWarning", "Registration.*",
	"StoppedBesideApp", "StrictLimits", "TakenOver", "ThroughPOPLikeDirect",
	// Clients.
	"Ban.*", "Clients", "ClosedApp", "EarlyDataReachesOneBackend", "IdleConnections", "NoListenerRelaysBytesPastRoutes", "Port80.*", "PrivateApp",
	"IndexPageIsGuardedAtEachPath", "RequestAmongMany", "RequestsKeepSecrets", "UnusableServiceIsNamed",
	"ClosingNames.*", "LastSurvivorKeepsItsCache", "PurgeHoldsAtAPOPThatStartsCutOff", "PurgeOutlastsALaggingReplica", "PurgeSkipsOnlyAStoppedPOP",
	// DNS, the API and the overlay.
	"DNSFollowsTheMesh", "DNSRecordCommands", "OverlayClaims", "OverlayTunnels", "PublicZone.*", "QueryAttacks", "TelemetryTables", "TokenEnds",
}, "|") + `)$`

const slowScenarios = "backend|clocks.*|deletes|disk|flapping|kill|lossy|oneway|partition|pause|rough|skew.*|upgrade|weights"
