package kubernetes

import (
	"flag"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/common/util"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"helm.sh/helm/v4/pkg/engine"
	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

const (
	folder   = "../../deploy/kubernetes/"
	manifest = folder + "mapgossip.yaml"
	head     = `# For clusters without Helm. Change the image and agent.yaml; README.md says what else to do.
# This file is made from the chart: go -C test/kubernetes test -update
`
)

var update = flag.Bool("update", false, "write deploy/kubernetes/mapgossip.yaml")

// render returns what 'helm template mapgossip chart --namespace mapgossip' prints with
// these values, in YAML.
func render(t *testing.T, values string) (string, error) {
	t.Helper()
	return renderFiles(t, values, func(name string) bool {
		return !strings.Contains(name, "/tests/") && !strings.HasSuffix(name, "NOTES.txt")
	})
}

// renderFiles is render for some of the templates.
func renderFiles(t *testing.T, values string, wanted func(name string) bool) (string, error) {
	t.Helper()
	chart, err := loader.Load(folder + "chart")
	if err != nil {
		t.Fatalf("load the chart: %v", err)
	}
	given, err := common.ReadValues([]byte(values))
	if err != nil {
		t.Fatalf("read values: %v", err)
	}
	release := common.ReleaseOptions{Name: "mapgossip", Namespace: "mapgossip", Revision: 1, IsInstall: true}
	all, err := util.ToRenderValues(chart, given, release, common.DefaultCapabilities)
	if err != nil {
		return "", err
	}
	files, err := engine.Engine{Strict: true}.Render(chart, all)
	if err != nil {
		return "", err
	}
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if text := strings.TrimSpace(files[name]); text != "" && wanted(name) {
			b.WriteString("---\n" + text + "\n")
		}
	}
	return b.String(), nil
}

// objects decodes each document into the type of its kind. A field that the type does not
// have is an error, as is a kind that is not expected here.
func objects(t *testing.T, text string) map[string]any {
	t.Helper()
	types := map[string]any{
		"v1 Namespace": core.Namespace{}, "v1 ConfigMap": core.ConfigMap{}, "v1 Service": core.Service{}, "apps/v1 DaemonSet": apps.DaemonSet{},
		"v1 ServiceAccount": core.ServiceAccount{}, "v1 Pod": core.Pod{}, "apps/v1 Deployment": apps.Deployment{},
		"monitoring.coreos.com/v1 PodMonitor": monitoring.PodMonitor{}, "monitoring.coreos.com/v1 PrometheusRule": monitoring.PrometheusRule{},
	}
	found := make(map[string]any)
	for document := range strings.SplitSeq(text, "\n---\n") {
		var is struct{ APIVersion, Kind string }
		if err := yaml.Unmarshal([]byte(document), &is); err != nil {
			t.Fatalf("%v:\n%s", err, document)
		}
		kind, ok := types[is.APIVersion+" "+is.Kind]
		if !ok || found[is.Kind] != nil {
			t.Fatalf("%s %s: not expected here, or there twice:\n%s", is.APIVersion, is.Kind, document)
		}
		object := reflect.New(reflect.TypeOf(kind)).Interface()
		if err := yaml.UnmarshalStrict([]byte(document), object); err != nil {
			t.Errorf("%s: %v", is.Kind, err)
		}
		found[is.Kind] = object
	}
	return found
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestManifest: the manifest for those without Helm is what the chart gives.
func TestManifest(t *testing.T) {
	text, err := render(t, "")
	if err != nil {
		t.Fatal(err)
	}
	text = head + text
	if *update {
		if err := os.WriteFile(manifest, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if read(t, manifest) != text {
		t.Errorf("%s is not what the chart gives: run go -C test/kubernetes test -update", manifest)
	}
}

// TestSchema: Kubernetes and the Prometheus Operator know each field, whatever the values.
func TestSchema(t *testing.T) {
	objects(t, read(t, folder+"namespace.yaml"))
	_, sidecar, _ := strings.Cut(read(t, folder+"sidecar.yaml"), "\n---\n")
	objects(t, sidecar)
	plain, err := render(t, "")
	if err != nil {
		t.Fatal(err)
	}
	if kinds := slices.Sorted(maps.Keys(objects(t, plain))); !slices.Equal(kinds, []string{"ConfigMap", "DaemonSet", "Service"}) {
		t.Errorf("the chart gives %q", kinds)
	}
	full, err := render(t, `
image: other/image:v1
imagePullSecrets: [{name: registry}]
config: {join: [lb-1.example], maps: [{name: nat, target: /sys/fs/bpf/nat, deletes: newest}]}
ports: {members: 8000, metrics: 8001}
nodeSelector: {role: balancer}
tolerations: [{key: dedicated, value: balancer, effect: NoSchedule}]
affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: zone, operator: In, values: [a, b]}]}]}}}
priorityClassName: system-node-critical
resources: {limits: {memory: 1Gi}}
capabilities: [BPF, PERFMON, SYS_ADMIN]
seccompProfile: {type: Unconfined}
appArmorProfile: {type: Localhost, localhostProfile: mapgossip}
seLinuxOptions: {type: mapgossip_t, level: s0}
monitoring: {enabled: true, labels: {release: prometheus}}
`)
	if err != nil {
		t.Fatal(err)
	}
	all := objects(t, full)
	if rules := all["PrometheusRule"].(*monitoring.PrometheusRule); len(rules.Spec.Groups) != 1 || len(rules.Spec.Groups[0].Rules) < 13 {
		t.Errorf("the rules of alerts.yml are not in the PrometheusRule: %v", rules.Spec)
	}
	if config := all["ConfigMap"].(*core.ConfigMap).Data["agent.yaml"]; !strings.Contains(config, "join:\n- lb-1.example\n- mapgossip.mapgossip.svc:8000\n") {
		t.Errorf("seeds are missing in agent.yaml:\n%s", config)
	}
	pod := all["DaemonSet"].(*apps.DaemonSet).Spec.Template.Spec
	container := pod.Containers[0]
	if !*container.SecurityContext.AllowPrivilegeEscalation { // Kubernetes refuses SYS_ADMIN without
		t.Error("SYS_ADMIN without allowPrivilegeEscalation")
	}
	if pod.PriorityClassName != "system-node-critical" || pod.Affinity == nil || pod.Affinity.NodeAffinity == nil {
		t.Errorf("priority class %q, affinity %v", pod.PriorityClassName, pod.Affinity)
	}
	if profile := container.SecurityContext.AppArmorProfile; profile == nil || *profile.LocalhostProfile != "mapgossip" {
		t.Errorf("AppArmor profile %v", profile)
	}
	if options := container.SecurityContext.SELinuxOptions; options == nil || *options != (core.SELinuxOptions{Type: "mapgossip_t", Level: "s0"}) {
		t.Errorf("SELinux options %v", options)
	}
	metrics := all["PodMonitor"].(*monitoring.PodMonitor).Spec.PodMetricsEndpoints[0].Port
	if !slices.ContainsFunc(container.Ports, func(p core.ContainerPort) bool { return p.Name == *metrics && p.ContainerPort == 8001 }) {
		t.Errorf("the PodMonitor asks port %s: %v", *metrics, container.Ports)
	}
}

func TestTargetOnAnInterfaceGetsNetAdmin(t *testing.T) {
	for target, want := range map[string]bool{"dev:eth0/bans": true, "name:bans": false} {
		text, err := render(t, "capabilities: [BPF, SYS_ADMIN]\nconfig: {maps: [{name: bans, target: '"+target+"'}]}")
		if err != nil {
			t.Fatal(err)
		}
		added := objects(t, text)["DaemonSet"].(*apps.DaemonSet).Spec.Template.Spec.Containers[0].SecurityContext.Capabilities.Add
		if slices.Contains(added, "NET_ADMIN") != want {
			t.Errorf("the target %s gets %v", target, added)
		}
	}
}

// TestScrapedMembers: a new installation bounds its series, and 'helm upgrade --reuse-values' of an
// older release keeps them.
func TestScrapedMembers(t *testing.T) {
	for value, want := range map[string][]string{"": {"few"}, "members: all": {"all"}, "members: null": nil} {
		text, err := render(t, "monitoring:\n  enabled: true\n  "+value)
		if err != nil {
			t.Fatalf("%s: %v", value, err)
		}
		params := objects(t, text)["PodMonitor"].(*monitoring.PodMonitor).Spec.PodMetricsEndpoints[0].Params
		if !slices.Equal(params["members"], want) {
			t.Errorf("%s: the PodMonitor has the parameters %v, want members=%v", value, params, want)
		}
	}
}

// TestAutoscalers: the cluster autoscaler evicts the agent unless the user says otherwise, and the
// seed name lists exactly the pods that exist, which is how members learn of a removed node.
func TestAutoscalers(t *testing.T) {
	const evict = "cluster-autoscaler.kubernetes.io/enable-ds-eviction"
	for values, want := range map[string]map[string]string{
		"":                            {evict: "true"},
		"podAnnotations: {team: net}": {evict: "true", "team": "net"},
		"podAnnotations: {" + evict + ": 'false'}": {evict: "false"},
		"podAnnotations: null":                     {}, // as 'helm upgrade --reuse-values' of an older release
	} {
		text, err := render(t, values)
		if err != nil {
			t.Fatalf("%s: %v", values, err)
		}
		all := objects(t, text)
		have := all["DaemonSet"].(*apps.DaemonSet).Spec.Template.Annotations
		if have["mapgossip/config"] == "" {
			t.Errorf("%s: a new configuration would restart no agent: %v", values, have)
		}
		if delete(have, "mapgossip/config"); !maps.Equal(have, want) {
			t.Errorf("%s: annotations %v, want %v", values, have, want)
		}
		if service := all["Service"].(*core.Service).Spec; service.ClusterIP != core.ClusterIPNone || !service.PublishNotReadyAddresses {
			t.Errorf("%s: the Service does not list all pods: %+v", values, service)
		}
	}
}

// TestValues: Helm refuses values that would be ignored or that no agent can start with.
func TestValues(t *testing.T) {
	for values, want := range map[string]string{
		"port: 7949":                                     "port",
		"ports: {members: 0}":                            "members",
		"ports: {gossip: 7949}":                          "gossip",
		"config: {maps: []}":                             "maps",
		"config: {maps: [{name: flows}]}":                "target",
		"config: {maps: /sys/fs/bpf/flows}":              "maps",
		"capabilities: [cap_bpf]":                        "capabilities",
		"podAnnotations: {scrape: true}":                 "scrape",
		"podAnnotations: {mapgossip/config: x}":          "mapgossip/config",
		"seLinuxOptions: {domain: spc_t}":                "domain",
		"config: {state_dir: /x}":                        "state_dir",
		"config: {maps: [{target: /x, expires: 1h}]}":    "expires",
		"podLabels: {app.kubernetes.io/name: x}":         "app.kubernetes.io/name",
		"updateStrategy: {rollingUpdate: {maxSurge: 1}}": "maxSurge",
		"monitoring: {enabled: 'yes'}":                   "enabled",
		"monitoring: {members: some}":                    "members",
		"monitoring: {prometheus: operator}":             "prometheus",
	} {
		if _, err := render(t, values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want an error with %s", values, err, want)
		}
	}
}

// TestOperator: only root commands the agents by default, also after 'helm upgrade --reuse-values' of an older release.
func TestOperator(t *testing.T) {
	for values, want := range map[string]string{"": "root", "operator: null": "root", "operator: 1000 1001": "1000 1001", "operator: ''": ""} {
		text, err := render(t, values)
		if err != nil {
			t.Fatalf("%s: %v", values, err)
		}
		env := objects(t, text)["DaemonSet"].(*apps.DaemonSet).Spec.Template.Spec.Containers[0].Env
		if !slices.Contains(env, core.EnvVar{Name: "MAPGOSSIP_OPERATOR", Value: want}) {
			t.Errorf("%s: %v", values, env)
		}
	}
}
