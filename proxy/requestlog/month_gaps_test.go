package requestlog

import (
	"context"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyALongPauseIsDowntime(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		runAfter := func(pause time.Duration) []PastWarning {
			time.Sleep(pause)
			ctx, stop := context.WithTimeout(t.Context(), 170*time.Second)
			defer stop()
			m := newMonth(time.Now())
			m.SetFile(dir + "/traffic")
			m.RecordDowntime(ctx, "ams", dir+"/alive")
			return m.Warnings("ams", time.Time{}, nil).Warnings
		}
		if got := append(runAfter(time.Hour), runAfter(time.Minute)...); len(got) > 0 {
			t.Errorf("after the first start and a restart: %v", got)
		}
		if got := runAfter(time.Hour); len(got) != 1 || got[0].LastSeen.Sub(got[0].Began) != time.Hour {
			t.Errorf("after an hour: %v", got)
		}
	})
}

func TestFileThatCannotBeTouchedIsNoDowntime(t *testing.T) {
	path := t.TempDir() // not even root can write to a directory
	m := newMonth(time.Now().Add(minDowntime + 10*time.Second))
	m.SetFile(t.TempDir() + "/traffic")
	ctx, stop := context.WithCancel(t.Context())
	stop()
	m.RecordDowntime(ctx, "ams", path)
	if got := m.Warnings("ams", time.Time{}, nil).Warnings; len(got) > 0 {
		t.Errorf("warnings: %v", got)
	}
	if _, err := os.ReadFile(path); err != nil {
		t.Errorf("it was not replaced: %v", err)
	}
}
