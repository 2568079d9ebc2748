package check

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	policy "k8s.io/api/policy/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	levels "k8s.io/pod-security-admission/api"
	security "k8s.io/pod-security-admission/policy"
	"sigs.k8s.io/json"
	"sigs.k8s.io/yaml"
)

// manifests holds the objects of one kustomization, and the problems found in them.
type manifests struct {
	set      apps.StatefulSet
	budget   policy.PodDisruptionBudget
	services []*core.Service
	problems []string
}

// findProblems returns a line for each problem of rendered manifests.
func findProblems(text string) string {
	var m manifests
	for document := range strings.SplitSeq(text, "\n---\n") {
		if err := m.decode(document); err != nil {
			return err.Error()
		}
	}
	m.checkPodSecurity()
	m.checkSelectors()
	m.checkPorts()
	m.checkLifeCycle()
	return strings.Join(m.problems, "\n")
}

// decode adds an object. Like the API server, it rejects unknown fields, also if only their case is wrong.
func (m *manifests) decode(document string) error {
	data, err := yaml.YAMLToJSONStrict([]byte(document))
	if err != nil {
		return err
	}
	var header meta.TypeMeta
	if err := yaml.Unmarshal(data, &header); err != nil {
		return err
	}
	var object any
	switch kind := header.APIVersion + " " + header.Kind; kind {
	case "apps/v1 StatefulSet":
		object = &m.set
	case "policy/v1 PodDisruptionBudget":
		object = &m.budget
	case "v1 ConfigMap":
		object = new(core.ConfigMap)
	case "v1 Service":
		service := new(core.Service)
		m.services = append(m.services, service)
		object = service
	default:
		return fmt.Errorf("unknown kind %s", kind)
	}
	fieldErrors, err := json.UnmarshalStrict(data, object)
	return errors.Join(append(fieldErrors, err)...)
}

func (m *manifests) expect(ok bool, problem string, args ...any) {
	if !ok {
		m.problems = append(m.problems, fmt.Sprintf(problem, args...))
	}
}

func (m *manifests) container() core.Container { return m.set.Spec.Template.Spec.Containers[0] }

func (m *manifests) checkPodSecurity() {
	evaluator, err := security.NewEvaluator(security.DefaultChecks(), nil)
	if err != nil {
		panic(err) // the library's own checks are valid
	}
	pod := m.set.Spec.Template
	restricted := levels.LevelVersion{Level: levels.LevelRestricted, Version: levels.LatestVersion()}
	for _, result := range evaluator.EvaluatePod(restricted, &pod.ObjectMeta, &pod.Spec) {
		m.expect(result.Allowed, "Pod Security forbids: %s", result.ForbiddenReason)
	}
}

func (m *manifests) checkSelectors() {
	m.checkSelector("the StatefulSet", m.set.Spec.Selector)
	m.checkSelector("the disruption budget", m.budget.Spec.Selector)
	for _, spread := range m.set.Spec.Template.Spec.TopologySpreadConstraints {
		m.checkSelector("the spread over "+spread.TopologyKey, spread.LabelSelector)
	}
	if affinity := m.set.Spec.Template.Spec.Affinity; affinity != nil && affinity.PodAntiAffinity != nil {
		for _, preferred := range affinity.PodAntiAffinity.PreferredDuringSchedulingIgnoredDuringExecution {
			m.checkSelector("the anti-affinity", preferred.PodAffinityTerm.LabelSelector)
		}
	}
	for _, s := range m.services {
		m.checkSelector("Service "+s.Name, &meta.LabelSelector{MatchLabels: s.Spec.Selector})
	}
	governsSet := func(s *core.Service) bool {
		return s.Name == m.set.Spec.ServiceName && s.Spec.ClusterIP == core.ClusterIPNone
	}
	m.expect(slices.ContainsFunc(m.services, governsSet), "serviceName names no headless Service")
}

func (m *manifests) checkSelector(owner string, s *meta.LabelSelector) {
	selector, err := meta.LabelSelectorAsSelector(s)
	selectsPods := err == nil && !selector.Empty() && selector.Matches(labels.Set(m.set.Spec.Template.Labels))
	m.expect(selectsPods, "%s selects no pod", owner)
}

func (m *manifests) checkPorts() {
	for _, s := range m.services {
		for _, p := range s.Spec.Ports {
			m.checkPort("Service "+s.Name, cmp.Or(p.TargetPort, intstr.FromInt32(p.Port)), cmp.Or(p.Protocol, core.ProtocolTCP))
		}
	}
	for _, probe := range []*core.Probe{m.container().ReadinessProbe, m.container().LivenessProbe} {
		m.checkPort("the probe "+probe.HTTPGet.Path, probe.HTTPGet.Port, core.ProtocolTCP)
	}
}

func (m *manifests) checkPort(owner string, port intstr.IntOrString, protocol core.Protocol) {
	exists := slices.ContainsFunc(m.container().Ports, func(p core.ContainerPort) bool {
		isNamed := port == intstr.FromInt32(p.ContainerPort) || port == intstr.FromString(p.Name)
		return isNamed && protocol == cmp.Or(p.Protocol, core.ProtocolTCP)
	})
	m.expect(exists, "%s uses port %s/%s, which the container lacks", owner, &port, protocol)
}

// checkLifeCycle checks what the test with real POPs takes for granted.
func (m *manifests) checkLifeCycle() {
	const stopSeconds = 40 // drain_secs, and 10 s
	needed := m.container().Lifecycle.PreStop.Sleep.Seconds + stopSeconds
	m.expect(*m.set.Spec.Template.Spec.TerminationGracePeriodSeconds >= needed, "the grace period is below %d s", needed)
	m.expect(m.set.Spec.PodManagementPolicy == apps.ParallelPodManagement, "podManagementPolicy is not Parallel")
}
