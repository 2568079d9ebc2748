package sqlite

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/crdt/history"
)

func (p *pop) backUp() string {
	p.t.Helper()
	path := newPath(p.t)
	if err := p.Backup(p.t.Context(), path); err != nil {
		p.t.Fatal(err)
	}
	return path
}

func (p *pop) wantRows(want string) {
	p.t.Helper()
	p.takeLocalChanges()
	if got := cell(p.t, p.path, listRows); got != want {
		p.t.Fatalf("%s has %q, want %q", p.life.Node, got, want)
	}
}

func TestMergeOfAnOwnBackupChangesNothing(t *testing.T) {
	p := newRecordingPop(t, newPath(t), "a")
	p.run(addDB, addBackend("old", "db"))
	backup := p.backUp()
	p.run(addPrivate, "DELETE FROM backends")
	if must(MergeBackup(t.Context(), p.path, backup, t.TempDir())) {
		t.Error("it reports a change")
	}
	p.wantRows(onlyDBWithGuard)
}

func TestMergeOfABackupLosesNoConcurrentWrite(t *testing.T) {
	other, p := newRecordingPop(t, newPath(t), "other"), newRecordingPop(t, newPath(t), "a")
	other.run(addDB, addPrivate)
	backup := other.backUp()

	merging, stop := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	put(t, p.Store, "first")
	confirmed := 1
	writer.Go(func() {
		for n := 0; merging.Err() == nil; n++ {
			if p.Write(t.Context(), func(tx *Tx) error { return tx.Put(Backends, fmt.Sprint("b", n), nil) }) == nil {
				confirmed++
			}
			_, _ = p.Fold(t.Context()) // it leaves the lock to the merge for a moment
		}
	})
	hasChanged, err := MergeBackup(t.Context(), p.path, backup, t.TempDir())
	stop()
	writer.Wait()
	if err != nil || !hasChanged {
		t.Fatalf("changed %v, error %v", hasChanged, err)
	}
	p.takeLocalChanges()
	other.pull(p, 1<<20)
	wantEqual(t, p, other)
	want := fmt.Sprint(confirmed, " 1")
	if got := cell(t, other.path, "SELECT (SELECT count(*) FROM backends) || ' ' || (SELECT count(*) FROM options)"); got != want {
		t.Errorf("backends and options: %s, want %s", got, want)
	}
}

func TestPruneIsOneChangeThatSparesAgentsAndTokens(t *testing.T) {
	registered := func(id string) []string {
		return []string{addBackend(id, "db"), "INSERT INTO registrations (id) VALUES ('" + id + "')", "INSERT INTO options VALUES ('backends/" + id + "/spread', 'on')"}
	}
	p := newRecordingPop(t, newPath(t), "a")
	p.run(append(registered("gone"), addDB, addBackend("static", "db"))...)
	backup := p.backUp()
	p.run("DELETE FROM backends", "DELETE FROM registrations", removeOptions)
	p.run(append(registered("agent"), addPrivate, addRule("ban", "", "NULL"), "INSERT INTO options VALUES ('tokens/ci/until', '1')",
		"INSERT INTO default_apps (id) VALUES ('closed/db'), ('closed/later')")...)
	before := cell(t, p.path, listRows)

	ctx := history.WithAuthor(t.Context(), history.Author{Via: history.ViaRestore})
	if !must(RestoreRows(ctx, p.path, backup, RowRestore{Prune: true})) {
		t.Error("it reports no change")
	}
	p.wantRows("agent backends/agent/spread db static tokens/ci/until")
	if got := cell(t, p.path, "SELECT group_concat(id) FROM default_apps"); got != "closed/later" {
		t.Errorf("the marks are %q, want only that of the app which the backup does not know", got)
	}
	if must(RestoreRows(ctx, p.path, backup, RowRestore{Prune: true})) {
		t.Error("the second time, it reports a change")
	}

	latest := must(p.Changes(t.Context(), ChangeQuery{Limit: 1}))[0]
	must(p.Undo(t.Context(), []string{latest.ID}, history.Author{}, true, nil))
	p.wantRows(before)
}

func TestPruneClosesTheAppOfAnAgentThatLosesItsService(t *testing.T) {
	p := newRecordingPop(t, newPath(t), "a")
	p.run(addBackend("a", "old"), "INSERT INTO registrations (id) VALUES ('a')", "INSERT INTO default_apps (id) VALUES ('served/asleep')")
	backup := p.backUp()
	p.run(addDB, addRule("guard", "db", "NULL"), "INSERT INTO default_apps (id) VALUES ('served/db')",
		addBackend("b", "db"), addBackend("c", "asleep"), "INSERT INTO registrations (id) VALUES ('b'), ('c')")
	must(RestoreRows(t.Context(), p.path, backup, RowRestore{Prune: true}))
	p.wantRows("a b c")
	if got := cell(t, p.path, "SELECT group_concat(id, ' ') FROM (SELECT id FROM default_apps ORDER BY id)"); got != "closed/db served/asleep" {
		t.Errorf("the marks are %q", got)
	}
}

func TestPruneLeavesTheTablesThatABackupLacks(t *testing.T) {
	p := newRecordingPop(t, newPath(t), "a")
	p.run(addDB, addPrivate, addBackend("a", "db"))
	must(RestoreRows(t.Context(), p.path, makeFile(t, newPath(t), "b"), RowRestore{AsWritten: true, Prune: true}))
	p.wantRows("b " + onlyDBWithGuard)
}

func TestAFileByHandKeepsTheTablesThatItLacks(t *testing.T) {
	for _, command := range []string{"mv", "cp"} {
		t.Run(command, func(t *testing.T) {
			p := newRecordingPop(t, newPath(t), "a")
			p.run(addDB, addPrivate, addRule("ban", "", "NULL"), addBackend("a", "db"), addBackend("old", "db"))
			at := must(p.Read(t.Context())).At
			p.run("INSERT INTO options VALUES ('backends/a/spread', 'on')")
			must(p.ReadChanges(t.Context(), at))
			settle(t, p.Store)
			must(pollAll(t, p.Store))

			shell(t, command+` "$1" "$2"`, makeFile(t, newPath(t), "a", "b"), p.path)
			pollChange(t, p.Store)
			if first := must(p.Read(t.Context())); len(first.Services) != 1 || len(first.ClientRules) != 1 {
				t.Errorf("the first read has the services %v, and the rules %v", first.Services, first.ClientRules)
			}
			p.wantRows("a b backends/a/spread ban " + onlyDBWithGuard)
		})
	}
}

func TestAnEditedCopyDoesNotMeetTheOldLog(t *testing.T) {
	p := newRecordingPop(t, newPath(t), "a")
	p.run(addDB)
	settle(t, p.Store)
	edited := newPath(t)
	shell(t, `cp "$1" "$2"`, p.path, edited)
	raw(t, edited, addPrivate, addBackend("edit", "db"))
	put(t, p.Store, "only-in-the-log")
	must(pollAll(t, p.Store))

	shell(t, `cp "$1" "$2"`, edited, p.path)
	pollChange(t, p.Store)
	p.wantRows("db edit services/db/restrict_private")
	wantIntact(t, p.path)
}

func TestACheckpointOfOwnEditsIsNoCopy(t *testing.T) {
	p := newRecordingPop(t, newPath(t), "a")
	settle(t, p.Store)
	put(t, p.Store, "first") // the first write of a process gets its record later
	raw(t, p.path, "PRAGMA wal_checkpoint(PASSIVE)")
	if p.isCopiedOverLocked(t.Context(), must(identify(p.path))) {
		t.Error("the store takes its own write for that of a copy")
	}
}

func TestAFirstWriteBeginsAnEpochOnlyIfAPeerIsSilent(t *testing.T) {
	for _, isSilent := range []bool{false, true} {
		p := newRecordingPop(t, newPath(t), "a")
		p.run(addDB)
		before := must(p.Origin(t.Context()))
		if err := p.End(t.Context()); err != nil {
			t.Fatal(err)
		}
		p.hasSilentPeer = func() bool { return isSilent }
		p.begin()
		p.run(addPrivate)
		first := must(p.Origin(t.Context()))
		p.run(updateDB)
		if last := must(p.Origin(t.Context())); (first != before) != isSilent || last != first {
			t.Errorf("silent %v: the origins are %v, %v and %v", isSilent, before, first, last)
		}
	}
}
