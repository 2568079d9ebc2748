package meshfile

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/force"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
	"go.yaml.in/yaml/v3"
)

// Regions has the region of each POP of the mesh, by name. It is empty without a daemon.
type Regions map[string]string

// listsPOPs reports whether an entry stands for a backend at each POP in its key pop. With a region and an address it
// was valid before there were lists, so there [eu] still means eu.
func listsPOPs(v values, pop *yaml.Node) bool {
	if v["region"] != nil && v["ip"] != nil {
		return len(pop.Content) > 1
	}
	return pop.Kind == yaml.SequenceNode || strings.Contains(pop.Value, ",")
}

// addForEachPOP adds the backend NAME-POP for each POP that an entry lists, and NAME-CODE for each region.
func (f *File) addForEachPOP(e *entry) {
	for pop := range strings.SplitSeq(e.values.text("pop"), ",") {
		pop, _ = mesh.ParseReach(strings.TrimSpace(pop)) // Check reports the error
		err := backendSection.setting("pop").Field.Check(pop)
		if f.fromLists++; f.fromLists > maxFromLists {
			err = fmt.Errorf("the lists make more than %d backends; apply the file in parts, without --prune", maxFromLists)
		} else if pop == "" {
			err = errNoPOP
		}
		if err != nil {
			f.addError(backendSection, e, &mesh.FieldError{Field: "pop", Message: err.Error()})
			return
		}
		backend := *e
		backend.name, backend.values = e.name+"-"+cmp.Or(string(mesh.ReachRegion(pop)), pop), e.values.withDefaults(values{"app": e.name})
		backend.values["pop"] = pop
		f.entries[backendSection] = append(f.entries[backendSection], &backend)
	}
}

// checkApps warns of backends that get no app and do not say so. It refuses a new one in the short form, which has no
// region, because "pop: eu" for "pop: [eu]" is an easy slip. Stored exports from before 0.6 have such entries on purpose.
func (f *File) checkApps(p *Plan, stored map[string]*entry, forced force.Flag) {
	const risk = "the default listener may serve the backend without the restrictions of any service"
	var names []string
	var remedy string // for the first of them
	for _, e := range f.entries[backendSection] {
		isNew := stored[e.name] == nil || !stored[e.name].exists
		if e.namesApp || e.values.text("app") != "" {
			continue
		}
		if isNew && e.values["region"] == nil && !e.exported {
			refusal := &mesh.FieldError{Field: "app", Message: "is missing, so " + risk + "; " + e.appRemedy()}
			if err := forced.Lift(refusal); err != nil {
				f.addError(backendSection, e, err)
				continue
			}
		}
		names, remedy = append(names, e.name), cmp.Or(remedy, e.appRemedy())
	}
	if names != nil {
		p.Warnings = append(p.Warnings, fmt.Sprintf("backend %s gets no app, so %s; %s", human.List(names, maxMistakes), risk, remedy))
	}
}

const giveApp = `add "app: NAME", or app: "" if it needs none`

func (e *entry) appRemedy() string {
	if pop := e.values.text("pop"); pop != "" && e.lines["app"] == 0 {
		return fmt.Sprintf(`write "pop: [%s]" for a backend of the app %.64s, or %s`, pop, e.name, giveApp)
	}
	return giveApp
}

// deriveRegion gives a backend without a region that of its POP. If that is not known, the backend keeps the region that it
// has. The POP that applies the file does not count, so that a file means the same at all of them.
func (p *Plan) deriveRegion(wanted, old values, cfg Config) error {
	if wanted["region"] != nil {
		return nil
	}
	pop := wanted.text("pop")
	region := cmp.Or(string(mesh.ReachRegion(pop)), cfg.Regions[pop])
	if region == "" && pop == old.text("pop") {
		region = old.text("region")
	}
	if region == "" && pop == "" {
		if all := slices.Compact(slices.Sorted(maps.Values(cfg.Regions))); len(all) == 1 {
			region = all[0]
		}
	}
	wanted["region"] = cmp.Or(region, string(cfg.Snapshot.Self.Region))
	if region != "" {
		return nil
	}
	refusal := unknownRegionError(pop, cfg.Regions)
	if pop == "" && len(cfg.Regions) > 0 { // no later apply could derive it
		return refusal
	}
	if err := cfg.Force.Lift(refusal); err != nil {
		return err
	}
	warning := fmt.Sprintf("backends of unknown POPs get the region %s; apply the file again when these POPs run", wanted["region"])
	if !slices.Contains(p.Warnings, warning) {
		p.Warnings = append(p.Warnings, warning)
	}
	return nil
}

// deriveBackends gives the backends of the file the regions and ports that "backend add" would derive.
func (f *File) deriveBackends(p *Plan, current []*entry, all []mesh.Service, cfg Config) {
	stored := map[string]values{}
	for _, e := range current {
		stored[e.name] = e.values
	}
	ports := usedPorts(slices.Concat(current, f.entries[backendSection]), cfg)
	for _, e := range f.entries[backendSection] {
		if len(f.mistakes) < maxCounted {
			f.addError(backendSection, e, p.deriveRegion(e.values, stored[e.name], cfg))
			f.addError(backendSection, e, derivePort(e.values, stored[e.name], ports, all, cfg))
		}
	}
}

// unknownRegionError says why a backend gets no region from its POP, which may be "".
func unknownRegionError(pop string, regions Regions) error {
	switch {
	case pop == "":
		return &mesh.FieldError{Field: "region", Message: "is missing; give a code such as eu, or the backend's POP as pop"}
	case len(regions) == 0:
		const remedy = "; give it, or use --force"
		return force.MarkRemedy(&mesh.FieldError{Field: "region", Message: "is missing, and only a running POP can derive it" + remedy}, remedy)
	}
	remedy := cmp.Or(human.DidYouMean(human.Nearest(pop, maps.Keys(regions))), "; let it join first, or give region")
	return &mesh.FieldError{Field: "pop", Message: fmt.Sprintf("the mesh has no POP %s to take the region from%s", pop, remedy)}
}
