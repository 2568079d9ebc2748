package harness

import "testing"

func TestAPageMustShowEachWarning(t *testing.T) {
	const one = "edgeproxy: warning: app db is now open at :5400\ndb set\n"
	for name, c := range map[string]struct {
		out     string
		page    []string
		isShown bool
	}{
		"no warning":            {"db set\nnote: a warning: is no note", nil, true},
		"another program's":     {"dpkg: warning: downgrading edgeproxy", nil, true},
		"no output on the page": {one, nil, false},
		"only dots":             {one, []string{"..."}, false},
		"any warning":           {one, []string{"edgeproxy: warning: ..."}, false},
		"only the result":       {one, []string{"db set"}, false},
		"the warning":           {one, []string{"edgeproxy: warning: app db is now open at :5400"}, true},
		"its start":             {one, []string{"... warning: app db is ..."}, true},
		"another warning":       {one, []string{"edgeproxy: warning: app web ..."}, false},
		"one of two":            {one + "edgeproxy: warning: weight 0 counts as 1", []string{"edgeproxy: warning: app db ..."}, false},
		"a warning of a check":  {"warning: no cluster key", nil, false},
	} {
		if err := (GuideStep{Output: c.page}).CheckWarnings(c.out); (err == nil) != c.isShown {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
