// Package check has the assertions that this module's tests share, so that users depend on no test library.
package check

import (
	"context"
	"errors"
	"iter"
	"reflect"
	"strings"
	"testing"
	"time"
)

// patience is generous, because any process may stall for seconds on a busy machine.
const patience = 2 * time.Minute

// Context returns the test's context with a deadline.
func Context(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

// Must returns the value of a call that has no reason to fail.
func Must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// Err returns the error of a call.
func Err[T any](_ T, err error) error { return err }

// OK fails the test if there is an error.
func OK(t testing.TB, err error) {
	t.Helper()
	Is(t, err, nil)
}

// Is fails the test unless the error matches all targets.
func Is(t testing.TB, err error, targets ...error) {
	t.Helper()
	for _, target := range targets {
		if !errors.Is(err, target) {
			t.Fatalf("got the error %v, want %v", err, target)
		}
	}
}

// Says fails the test unless the error contains the text.
func Says(t testing.TB, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got the error %v, want one that says %q", err, text)
	}
}

// Equal fails the test unless the values are deeply equal.
func Equal[T any](t testing.TB, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

// Async starts a call, and returns a function that waits for its result.
func Async[T any](call func() (T, error)) func() (T, error) {
	var value T
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		value, err = call()
	}()
	return func() (T, error) {
		<-done
		return value, err
	}
}

// Until consumes a sequence up to the first value that satisfies the condition, and returns that value.
func Until[T any](t testing.TB, values iter.Seq2[T, error], condition func(T) bool) (last T) {
	t.Helper()
	var err error
	for last, err = range values {
		if err == nil && condition(last) {
			return last
		}
	}
	t.Fatalf("the sequence ended with %+v and the error %v", last, err)
	return last
}

// Eventually polls until the condition holds.
func Eventually(t testing.TB, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the condition did not come true")
		}
	}
}
