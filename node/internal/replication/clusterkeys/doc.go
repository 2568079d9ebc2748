// Package clusterkeys keeps the cluster keys of a POP, and replaces them when another POP is expelled.
//
//	keys, err := clusterkeys.Open(cfg, name, own, users, log)              // <db>.keys
//	expulsion, err := clusterkeys.OpenExpulsion(cfg, keys, own, mesh, log) // <db>.expel
//	plan, err := expulsion.CutOff(ctx, names)                              // an operator checks the plan
//	done, err := expulsion.Expel(ctx, plan)
//
// Keys changes in two ways. In a rotation, POPs send their keyrings on their record streams and merge them, so every
// POP gets the new key. In an expulsion, one POP calls each POP that stays, and seals the new key for the identity
// key that the operator has confirmed. No stream carries that key until the POP has dropped all older ones.
//
// An expulsion must work on a POP that lacks rows, or has forged ones. So the package cannot reach the database or
// the first sync: Users and Mesh are all that it knows of the POP. Package replication implements them, and passes
// hellos, calls and members on. Package gossip/identity has the keyring and its merge.
package clusterkeys
