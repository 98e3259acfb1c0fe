package detect

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/internal/throttle"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// Programs change elements in place, and no kernel hook sees that. For the features that must know
// of it (feature.Hooks.Polling), the Scanner polls a map: it reads the kernel maps once a second,
// and all these features share the read.

const (
	PollInterval = time.Second // PollInterval is the time between the starts of two polls of a map.
	// pollRest throttles the poll of a large map: the poll pauses so that it lasts about pollRest
	// times as long as its work, if that is longer than PollInterval. So a poll for one feature
	// uses about 3 % of one CPU, and each further feature adds as much.
	pollRest = 40
)

// startPolling starts to poll a live map, if a feature wants that.
func (sc *Scanner) startPolling(ctx context.Context, m *Map) {
	if m.polled || m.Stage != feature.Live || m.Translation() == nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	r := sc.reading(m)
	p := &poll{reading: r, m: r.lease(), visit: m.Lease(sc.host.Loop.Visit), now: sc.host.Now, wanted: sc.on.Polling, pollers: make([]feature.Poller, len(sc.on.Polling))}
	if m.polled = p.join(ctx); !m.polled {
		cancel()
		return
	}
	sc.host.Loop.Go(func() {
		defer cancel()
		p.run(ctx)
		_ = sc.host.Loop.Call(ctx, func() { m.polled = false })
	})
}

// poll is the polling of one map.
type poll struct {
	reading *reading
	m       feature.Lease
	// visit is a second lease of the same map, for the call that begins each read. It costs less
	// CPU time than the lease m, because after each call through m the event loop carries out what
	// the map needs.
	visit   feature.Lease
	now     func() int64
	wanted  feature.Hook[func(context.Context, feature.Lease) feature.Poller]
	pollers []feature.Poller // pollers[i] is the Poller of the feature wanted[i]. It is nil until that feature wants the map polled.
}

// join asks each feature that has no Poller yet whether it wants the map polled. It reports whether
// any feature has a Poller.
func (p *poll) join(ctx context.Context) (some bool) {
	for i, f := range p.wanted {
		if p.pollers[i] == nil {
			p.pollers[i] = f(ctx, p.m)
		}
		some = some || p.pollers[i] != nil
	}
	return some
}

// run polls until the map is bound anew or cannot be read. The next scan reports the error of an
// unreadable map.
func (p *poll) run(ctx context.Context) {
	maps := p.m.Kernel.Watched()
	for {
		began := p.now()
		for i, m := range maps {
			if p.read(ctx, i, m) != nil {
				return
			}
		}
		if throttle.Sleep(ctx, PollInterval-time.Duration(p.now()-began)) != nil {
			return
		}
	}
}

// read polls one of the map's kernel maps.
func (p *poll) read(ctx context.Context, index int, m scan.Map) error {
	began := p.now()
	var features []feature.PollHooks
	if err := p.visit.Call(ctx, func() {
		p.join(ctx)
		for _, begin := range p.pollers {
			if begin == nil {
				continue
			}
			if f := begin(index); f.Read != nil {
				features = append(features, f)
			}
		}
	}); err != nil || len(features) == 0 {
		return err
	}
	share := throttle.Throttle{Factor: pollRest / len(features), MaxWork: PollInterval / pollRest}
	return serve(features, func(consumers ...func(scan.Chunk) error) error {
		return p.reading.read(ctx, scan.Reader{Rest: scan.RestWhenBehind(share, began, PollInterval)}, m, consumers...)
	})
}

// pollOnce reads a map for the features that find changes by themselves. It blocks, and rests only if
// a scan with the same purpose does.
func (sc *Scanner) pollOnce(ctx context.Context, m *Map, purpose scanPurpose) error {
	var lease feature.Lease
	var features []feature.PollHooks
	r := sc.reading(m)
	if err := r.call(ctx, func() {
		if lease = r.lease(); m.Kernel == nil {
			return
		}
		for _, begin := range sc.on.Flushing {
			if f := begin(ctx, lease); f.Read != nil {
				features = append(features, f)
			}
		}
	}); err != nil || len(features) == 0 {
		return err
	}
	return serve(features, func(consumers ...func(scan.Chunk) error) error {
		if purpose == scanCompare {
			return r.read(ctx, scan.Reader{}, lease.Kernel.Watched()[0], consumers...)
		}
		return scan.Reader{}.Read(ctx, lease.Kernel.Watched()[0], consumers...)
	})
}

// serve lets read pass the chunks of a kernel map to all features, and then calls their Done.
func serve(features []feature.PollHooks, read func(consumers ...func(scan.Chunk) error) error) error {
	consumers := make([]func(scan.Chunk) error, len(features))
	for i, f := range features {
		consumers[i] = f.Read
	}
	err := read(consumers...)
	for _, f := range features {
		if err == nil && f.Done != nil {
			err = f.Done()
		}
	}
	return err
}
