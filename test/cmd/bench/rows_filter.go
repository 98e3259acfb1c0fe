//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/node/status"
)

// filterRounds is the number of requests of each kind. The cheapest counts, because an agent may
// write a snapshot during another one.
const filterRounds = 5

// filterRow lists the one entry that has a value, as 'mapgossip dump NAME value=…' does. The
// yardstick is the search route with the same filter, which formats only one page.
func filterRow(b *bench) (_ []line, err error) {
	f, err := newFlow(b.entries)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.close()) }()
	if err := f.source.fill(b.entries); err != nil {
		return nil, err
	}
	if err := f.start(AgentArgs{ScanInterval: rarely}, AgentArgs{ScanInterval: rarely}); err != nil {
		return nil, err
	}
	at := api.Endpoint{Network: "tcp"}
	if err := f.writer.call("Agent.Serve", None{}, &at.Address); err != nil {
		return nil, err
	}
	client := api.Client{At: []api.Endpoint{at}}
	_, wanted := driven(b.entries/2, b.entries)
	filter := fmt.Sprintf("value=%#x", wanted[:])

	var listings, searches []time.Duration
	for range filterRounds {
		listing, err := f.costOfOneMatch(func() (int, error) { return countListed(client, filter) })
		if err != nil {
			return nil, err
		}
		search, err := f.costOfOneMatch(func() (int, error) { return countFound(client, filter) })
		if err != nil {
			return nil, err
		}
		listings = append(listings, listing)
		searches = append(searches, search)
	}
	listing := slices.Min(listings)
	search := slices.Min(searches)
	return []line{{
		what:      "a filter lists one entry",
		result:    "CPU " + ms(listing),
		yardstick: "the search route: " + ms(search),
		ratio:     ratio(listing.Seconds(), search.Seconds()),
		goal:      "<= 2",
		met:       listing <= 2*search,
	}}, nil
}

// costOfOneMatch returns the writer's CPU time for a request, which must count one entry.
func (f *flow) costOfOneMatch(count func() (int, error)) (time.Duration, error) {
	_, writer, _, err := f.cost(func() error {
		n, err := count()
		if err == nil && n != 1 {
			return fmt.Errorf("the filter matches %d entries, want 1", n)
		}
		return err
	})
	return writer, err
}

func countListed(client api.Client, filter string) (n int, err error) {
	for _, err := range client.Matching(filter).Entries(context.Background(), "bench", false) {
		if err != nil {
			return 0, err
		}
		n++
	}
	return n, nil
}

func countFound(client api.Client, filter string) (int, error) {
	text, err := client.Get(context.Background(), "/v1/maps/bench/search?q="+url.QueryEscape(filter))
	if err != nil {
		return 0, err
	}
	var page status.Page
	err = json.Unmarshal(text, &page)
	return page.Matches, err
}
