package api

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/mapgossip/mapgossip/internal/operator/metrics"
	"github.com/mapgossip/mapgossip/internal/sched/stall"
)

const maxScrapes = 4 // at once, for each value of the parameter members

// metrics answers /metrics, with series about all other members or about a few.
func (s *Server) metrics() http.Handler {
	all, few := s.scrapes(metrics.NewCollector(s.node.Observe)), s.scrapes(metrics.NewBoundedCollector(s.node.Observe))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch members := r.URL.Query().Get("members"); members {
		case "", "all":
			all.ServeHTTP(w, r)
		case "few":
			few.ServeHTTP(w, r)
		default:
			answer(w, http.StatusBadRequest, Error{fmt.Sprintf("members=%q is unknown: use members=few for series about "+
				"neighbours and some members in trouble, or members=all", members)})
		}
	})
}

// scrapes answers with the metrics of the Node, of the process and of this Server.
func (s *Server) scrapes(ofNode prometheus.Collector) http.Handler {
	registry := prometheus.NewRegistry()
	count := func(name, help string, of func() float64) prometheus.Collector {
		return prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, of)
	}
	gauge := func(name, help string, of func() float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, of)
	}
	registry.MustRegister(
		ofNode,
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		gauge("mapgossip_http_connections", "Connections to the debug endpoint.",
			func() float64 { return float64(s.load.connections.count()) }),
		gauge("mapgossip_http_watchers", "Clients that follow the changes of a map.",
			func() float64 { return float64(s.load.watchers.inProgress()) }),
		count("mapgossip_http_connections_refused_total", "Connections to the debug endpoint that were over its bounds.",
			func() float64 { return float64(s.load.connections.displaced.Load()) }),
		count("mapgossip_http_requests_refused_total", "Requests that were over the bounds of what the debug endpoint does at once.",
			func() float64 { return float64(s.load.refusedRequests.Load()) }),
		count("mapgossip_log_lines_dropped_total", "Log lines that were dropped because the log's reader stalled or failed.",
			func() float64 { return float64(stall.DroppedLines(s.log)) }),
	)
	scrape := promhttp.HandlerFor(registry, promhttp.HandlerOpts{
		ErrorLog:      slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
		ErrorHandling: promhttp.ContinueOnError,
	})
	// TimeoutHandler buffers the answer, so a client that does not read it delays no other scrape.
	return http.TimeoutHandler(queued(maxScrapes, scrape), answerTimeout, sentence(context.DeadlineExceeded)+"\n")
}

// queued lets h answer at most that many requests at once. Further requests wait in the order of
// their arrival, because a refusal would let one busy client starve the others.
func queued(most int, h http.Handler) http.Handler {
	running := make(chan struct{}, most)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case running <- struct{}{}:
			defer func() { <-running }()
			h.ServeHTTP(w, r)
		case <-r.Context().Done():
			answerOr(w, nil, r.Context().Err())
		}
	})
}
