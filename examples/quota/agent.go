package main

import (
	"cmp"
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

// waitForAgent returns nil once the maps are filled. If ctx ends first, it returns the last reason
// why they are not. The agent may start before or after this process.
func waitForAgent(ctx context.Context) error {
	var reason error
	for {
		err := checkFilled(ctx)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return cmp.Or(reason, err) // An interrupted request says less than the previous answer.
		}
		if reason == nil || reason.Error() != err.Error() {
			log.Printf("waiting for the agent: %v", err)
		}
		reason = err
		select {
		case <-time.After(250 * time.Millisecond):
		case <-ctx.Done():
			return reason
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
