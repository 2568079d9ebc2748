//go:build slow

package networks

import (
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"go.yaml.in/yaml/v3"
)

// kubeObject has those fields of a ConfigMap, a Service and a StatefulSet that kubeCluster follows.
type kubeObject struct {
	Kind     string
	Metadata struct{ Name string }
	Data     map[string]string
	Spec     struct {
		ClusterIP       string `yaml:"clusterIP"`
		PublishNotReady bool   `yaml:"publishNotReadyAddresses"`
		Replicas        int
		Template        struct{ Spec podSpec }
	}
}

type podSpec struct {
	Containers []containerSpec
	Security   struct {
		User    int `yaml:"runAsUser"`
		Group   int `yaml:"runAsGroup"`
		FSGroup int `yaml:"fsGroup"`
		Sysctls []struct{ Name, Value string }
	} `yaml:"securityContext"`
	Volumes []struct {
		Secret struct {
			Mode int `yaml:"defaultMode"`
		}
	}
}

type containerSpec struct {
	Args []string
	Env  []struct {
		Name, Value string
		From        struct {
			Field map[string]string `yaml:"fieldRef"`
		} `yaml:"valueFrom"`
	}
	EnvFrom []struct {
		ConfigMap struct{ Name string } `yaml:"configMapRef"`
	} `yaml:"envFrom"`
	Ports []struct {
		Container int `yaml:"containerPort"`
		Host      int `yaml:"hostPort"`
		Protocol  string
	}
	Mounts []struct {
		Name string
		Path string `yaml:"mountPath"`
	} `yaml:"volumeMounts"`
	Readiness httpProbe `yaml:"readinessProbe"`
	Liveness  httpProbe `yaml:"livenessProbe"`
}

type httpProbe struct {
	Get struct{ Path, Port string } `yaml:"httpGet"`
}

// manifests are the objects of a rendered file, by kind and name, as in "Service/edgeproxy".
type manifests map[string]kubeObject

// readManifests reads a file that deploy/kubernetes/check keeps up to date, and enters the region.
func readManifests(t *testing.T, file, region string) manifests {
	t.Helper()
	text := harness.RepoFile(t, "deploy/kubernetes/check/rendered/"+file)
	text = strings.Replace(text, "EDGEPROXY_REGION: eu", "EDGEPROXY_REGION: "+region, 1)
	m := manifests{}
	for document := range strings.SplitSeq(text, "\n---\n") {
		var object kubeObject
		if err := yaml.Unmarshal([]byte(document), &object); err != nil {
			t.Fatal(err)
		}
		m[object.Kind+"/"+object.Metadata.Name] = object
	}
	return m
}

func (m manifests) replicas() int            { return m["StatefulSet/edgeproxy"].Spec.Replicas }
func (m manifests) pod() podSpec             { return m["StatefulSet/edgeproxy"].Spec.Template.Spec }
func (m manifests) container() containerSpec { return m.pod().Containers[0] }

// environ returns the variables of a pod.
func (m manifests) environ(podName, hostIP string) (env []string) {
	for _, source := range m.container().EnvFrom {
		for name, value := range m["ConfigMap/"+source.ConfigMap.Name].Data {
			env = append(env, name+"="+value)
		}
	}
	fields := map[string]string{"metadata.name": podName, "status.hostIP": hostIP}
	for _, v := range m.container().Env {
		env = append(env, v.Name+"="+v.Value+fields[v.From.Field["fieldPath"]])
	}
	return env
}

func (m manifests) mountPath(volume string) string {
	for _, mount := range m.container().Mounts {
		if mount.Name == volume {
			return mount.Path
		}
	}
	return "/not-mounted"
}
