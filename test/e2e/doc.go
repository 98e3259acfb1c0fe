// Package e2e tests real agents on three hosts of package lab, each with another kernel. These
// tests have the build tag e2e. The packages below this one run all their agents on one kernel.
//
// Environment variables make some tests longer than the soak needs: MAPGOSSIP_CHURN for TestChurn
// (see parseChurn), MAPGOSSIP_BANS for TestDnsdist and MAPGOSSIP_STANDBY for TestGateways.
package e2e
