package main

import "context"

// dropPrivileges drops the capabilities that the options in force do not need, once the state
// directory has answered. Each thread must take part, so a thread that waits for a stalled disk would
// stop the whole process. In that case dropPrivileges returns nil at once, and drops them later.
func (r *reloader) dropPrivileges(ctx context.Context, stateOpened <-chan struct{}) error {
	drop := func() (err error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.dropped, err = r.options.dropPrivileges(r.log)
		return err
	}
	select {
	case <-stateOpened:
		return drop()
	default:
	}
	r.log.Warn("the agent keeps its capabilities until the disk of the state directory answers")
	go func() {
		select {
		case <-ctx.Done():
		case <-stateOpened:
			if err := drop(); err != nil {
				r.log.Error("the agent still has all capabilities: restart it", "error", err)
			}
		}
	}()
	return nil
}
