package node

import "github.com/edgeproxy/edgeproxy/api/runtoken"

// issueRunToken writes the token file. The API must have its port by now, so that no other program can get the new token.
func (n *Node) issueRunToken() {
	var err error
	n.runToken, err = runtoken.Issue(n.cfg.DBPath, n.addrs.API, n.cfg.APIToken == "", n.opts.Inherited.Succeeds())
	if err != nil {
		n.log.Error().Err(err).Msg("cannot write the token file, so commands need --token: make the database's directory writable, and restart the POP")
	}
}
