// Package metrics exports the status of a member to Prometheus.
//
// Each scrape takes one Observation and derives all series from it. The package counts nothing
// itself, and does no work between scrapes. Names, labels and help texts are a contract:
// docs/reference/metrics.md lists them. No label comes from keys or values, so the configured maps and the
// members bound the number of series. few.go bounds it in a cluster of any size, and is all that
// remembers earlier scrapes.
//
// A metric is a value in package status and a line in a list in families.go;
// docs/contributing/architecture.md has the steps. Wrap the family in needsLoop if the value comes from
// the event loop: when the loop is stalled, a scrape then omits the series instead of reporting 0.
package metrics
