// Package kubernetes renders the Helm chart of deploy/kubernetes with Helm's own code, and
// checks what comes out: against the types of Kubernetes, against the manifest for those
// without Helm, and against the program. It has only tests.
//
// With the tag cluster, TestCluster installs the chart on a real API server and kubelets, removes
// and adds nodes, rolls it out, and runs a user's pods beside it. It needs root and their programs:
//
//	make soak-kubernetes
package kubernetes
