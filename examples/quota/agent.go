package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"strings"
	"time"
)

// fitURL answers 200 once the agent has filled these maps with the cluster's entries.
const fitURL = "http://127.0.0.1:7947/fitz?map=settings&map=rules&map=clients"

// waitForAgent returns once the maps are filled. The agent may start before or after this process.
func waitForAgent(ctx context.Context) error {
	var logged string
	for {
		err := checkFilled(ctx)
		if err == nil {
			return nil
		}
		if err.Error() != logged {
			logged = err.Error()
			log.Printf("waiting for the agent: %v", err)
		}
		select {
		case <-time.After(250 * time.Millisecond):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// checkFilled returns nil if the maps are filled, or else the agent's reasons.
func checkFilled(ctx context.Context) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, fitURL, nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusOK {
		return nil
	}
	reasons, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	return fmt.Errorf("%s: %s", response.Status, strings.Join(strings.Fields(string(reasons)), " "))
}
