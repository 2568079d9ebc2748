// Package setup makes a machine a POP of a mesh. It writes the configuration file and the secrets,
// checks that the ports and the name are free and that a POP of the mesh can be reached, and makes the
// token with which the next machine joins.
//
//	m, err := setup.New(setup.DefaultFile, setup.Answers{Region: "us", Secure: true}, token)
//	err = setup.CheckFree(m.Ports())
//	err = m.CheckSeed(ctx, token.Seeds[0]) // on every machine but the first
//	err = m.Write()
//	err = setup.StartService(ctx)
//	token, err = m.Token(ctx)              // for the next machine
package setup
