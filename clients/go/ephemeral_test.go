package bramah_test

import (
	"errors"
	"testing"

	"bramah.example/bramah"
	. "bramah.example/bramah/internal/check"
)

func TestAnEphemeralFileReturnsUntilItIsClosed(t *testing.T) {
	ctx, client, dir := setUp(t)
	path := dir + "/a/here"
	here := Must(client.Ephemeral(ctx, path, []byte("one")))
	OK(t, here.Update(ctx, []byte("two")))
	expire(t, client)
	awaitContents(t, client, path, "two")
	OK(t, client.Delete(ctx, path))
	awaitContents(t, client, path, "two")
	Eventually(t, func() bool { return here.Err() == nil })
	OK(t, here.Update(ctx, []byte("three")))
	OK(t, here.Close(ctx))
	Equal(t, Must(client.Exists(ctx, path)), false)
	Is(t, here.Update(ctx, nil), bramah.ErrClosed)

	Must(client.Set(ctx, path, nil))
	Is(t, Err(client.Ephemeral(ctx, path, nil)), bramah.ErrAlreadyExists)
}

func TestTheLaterOwnerGetsAnEphemeralFile(t *testing.T) {
	ctx, client, dir := setUp(t)
	earlier := Must(client.Ephemeral(ctx, dir+"/f", []byte("earlier")))
	later := Must(cell.Client(t).Ephemeral(ctx, dir+"/f", []byte("later")))
	Eventually(t, func() bool { return errors.Is(earlier.Err(), bramah.ErrLost) })
	Is(t, earlier.Update(ctx, nil), bramah.ErrLost)
	awaitContents(t, client, dir+"/f", "later")
	OK(t, later.Close(ctx))
	awaitContents(t, client, dir+"/f", "earlier")
}

func TestCreateEphemeralLeavesALiveOwnersFile(t *testing.T) {
	ctx, client, dir := setUp(t)
	owner := Must(client.CreateEphemeral(ctx, dir+"/f", []byte("owner")))
	Is(t, Err(cell.Client(t).CreateEphemeral(ctx, dir+"/f", nil)), bramah.ErrAlreadyExists)
	OK(t, owner.Update(ctx, nil))
}
