package kubernetes

import (
	"slices"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
)

func daemonSet(t *testing.T, values string) (*apps.DaemonSet, map[string]any) {
	t.Helper()
	text, err := render(t, values)
	if err != nil {
		t.Fatalf("%s: %v", values, err)
	}
	all := objects(t, text)
	return all["DaemonSet"].(*apps.DaemonSet), all
}

// The agent and the commands in its pod get one address from one variable.
func TestCommandsFollowTheAgent(t *testing.T) {
	for values, want := range map[string]string{
		"":                    "127.0.0.1:7947",
		"ports: {http: null}": "127.0.0.1:7947",
		"ports: {http: 7957}": "127.0.0.1:7957",
		"config: {http: ''}":  "",
		"{ports: {http: 7957}, config: {http: 'unix:/var/lib/mapgossip/http.sock'}}": "unix:/var/lib/mapgossip/http.sock",
	} {
		set, all := daemonSet(t, values)
		if env := set.Spec.Template.Spec.Containers[0].Env; !slices.Contains(env, core.EnvVar{Name: "MAPGOSSIP_HTTP", Value: want}) {
			t.Errorf("%s: %v", values, env)
		}
		if config := all["ConfigMap"].(*core.ConfigMap).Data["agent.yaml"]; strings.Contains(config, "http:") {
			t.Errorf("%s: the agent would warn that the variable overrides its file:\n%s", values, config)
		}
	}
}

// 'helm upgrade --reuse-values' leaves out the values that the installed chart did not have.
func TestNewValuesMayBeAbsent(t *testing.T) {
	absent := "ports: {http: null}\n"
	for value := range strings.FieldsSeq("enabled nameOverride fullnameOverride imagePullPolicy keyringSecret zoneLabel updateStrategy " +
		"podLabels commonLabels serviceAccount extraEnv extraVolumes extraVolumeMounts") {
		absent += value + ": null\n"
	}
	all := func(string) bool { return true }
	want, _ := renderFiles(t, "", all)
	if got, err := renderFiles(t, absent, all); err != nil || got != want {
		t.Errorf("%v:\n%s", err, got)
	}
}

func TestDisabledChartIsEmpty(t *testing.T) {
	if text, err := renderFiles(t, "{enabled: false, monitoring: {enabled: true}, serviceAccount: {create: true}}", func(string) bool { return true }); err != nil || text != "" {
		t.Errorf("%v:\n%s", err, text)
	}
}

func TestUsualValues(t *testing.T) {
	const values = `
nameOverride: sync
imagePullPolicy: Never
keyringSecret: keys
zoneLabel: topology.kubernetes.io/zone
updateStrategy: {rollingUpdate: {maxUnavailable: 10%}}
podLabels: {tier: "1"}
commonLabels: {team: network}
serviceAccount: {create: true, annotations: {owner: network}}
extraEnv: [{name: GOGC, value: "50"}]
extraVolumes: [{name: types, hostPath: {path: /usr/lib/lb}}]
extraVolumeMounts: [{name: types, mountPath: /types}]
monitoring: {enabled: true, labels: {release: prometheus}}
`
	const name = "mapgossip-sync"
	set, all := daemonSet(t, values)
	pod, service, account := set.Spec.Template, all["Service"].(*core.Service), all["ServiceAccount"].(*core.ServiceAccount)
	container, volumes := pod.Spec.Containers[0], pod.Spec.Volumes
	test, err := renderFiles(t, values, func(name string) bool { return strings.Contains(name, "/tests/") })
	if err != nil {
		t.Fatal(err)
	}
	testPod := objects(t, test)["Pod"].(*core.Pod)
	for what, holds := range map[string]bool{
		"names":           set.Name == name && service.Name == name && volumes[1].HostPath.Path == "/var/lib/"+name && volumes[2].Projected.Sources[0].ConfigMap.Name == name,
		"seed":            strings.Contains(all["ConfigMap"].(*core.ConfigMap).Data["agent.yaml"], name+".mapgossip.svc:"),
		"selector":        service.Spec.Selector["app.kubernetes.io/name"] == "sync" && pod.Labels["app.kubernetes.io/name"] == "sync",
		"labels":          pod.Labels["tier"] == "1" && pod.Labels["team"] == "network" && service.Labels["team"] == "network" && len(set.Spec.Selector.MatchLabels) == 2,
		"pull policy":     container.ImagePullPolicy == core.PullNever && testPod.Spec.Containers[0].ImagePullPolicy == core.PullNever,
		"Secret":          volumes[2].Projected.Sources[1].Secret.Name == "keys",
		"strategy":        set.Spec.UpdateStrategy.RollingUpdate.MaxUnavailable.String() == "10%",
		"account":         pod.Spec.ServiceAccountName == name && account.Name == name && account.Annotations["owner"] == "network",
		"environment":     slices.Contains(container.Env, core.EnvVar{Name: "GOGC", Value: "50"}),
		"volume":          volumes[3].Name == "types" && container.VolumeMounts[3].MountPath == "/types",
		"test is no seed": testPod.Labels["app.kubernetes.io/instance"] == "",
		"zone": slices.ContainsFunc(container.Env, func(v core.EnvVar) bool {
			return v.Name == "MAPGOSSIP_ZONE" && v.ValueFrom.FieldRef.FieldPath == "metadata.labels['topology.kubernetes.io/zone']"
		}),
	} {
		if !holds {
			t.Errorf("the chart has not applied the values: %s", what)
		}
	}
	if set, _ := daemonSet(t, "{fullnameOverride: lb, updateStrategy: {type: OnDelete}}"); set.Name != "lb" || set.Spec.UpdateStrategy.RollingUpdate != nil {
		t.Errorf("%s has the strategy %+v", set.Name, set.Spec.UpdateStrategy)
	}
}
