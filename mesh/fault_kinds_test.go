package mesh

import "testing"

func TestFaultWithoutAKindIsOther(t *testing.T) {
	got, err := ParseFaults([]any{"us", FormatFaults(make([]Fault, MaxFaults+1))})
	if err != nil || len(got) != MaxFaults {
		t.Fatalf("got %d faults, %v", len(got), err)
	}
	for _, f := range got {
		if f.Kind != FaultOther {
			t.Fatalf("got %#v", f)
		}
	}
}

func TestFaultKeepsItsKind(t *testing.T) {
	want := Fault{POP: "us", Error: "x: the order has failed", Kind: FaultDirectory, Partial: true, Backend: "static"}
	if got, err := ParseFaults([]any{"us", FormatFaults([]Fault{want})}); err != nil || got[0] != want {
		t.Errorf("got %#v, %v", got, err)
	}
}
