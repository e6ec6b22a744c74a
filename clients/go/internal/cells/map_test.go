package cells

import (
	"testing"

	. "bramah.example/bramah/internal/check"
	"bramah.example/bramah/internal/pb"
)

func TestTheExamplesOfTheProtocol(t *testing.T) {
	Equal(t, []uint64{hash("a"), hash("b"), hash("counter-17"), hash("größe")}, []uint64{0x82b19d9c, 0x4a14e853, 0x4b80403b, 0x80931048})
	m := Must(parseMap("self east 5b\nmount active east east,west /d\nmount removed west east /with space\n"))
	Equal(t, m.part("/d"), "/ls/_part.151d71a1/d")
	Equal(t, m.part("/"), "/ls/_part.151d71a1")
	Equal(t, m.mountAt("/with space/a").home, "west")
	Equal(t, m.mountAt("/dd"), nil)
	Says(t, Err(parseMap("mount active\n")), "upgrade this client")
}

func TestRemovedMountsCannotLoop(t *testing.T) {
	a := attempt{local: "east", maps: atlas{
		"east": Must(parseMap("self east 1\ncell west 2 w:1\nmount removed west east /d\n")),
		"west": Must(parseMap("self west 2\ncell east 1 e:1\nmount removed east west /d\n")),
	}}
	Says(t, Err(a.locate("/d/a")), "form a cycle")
}

func TestAnIncompletePageEndsTheMergedOne(t *testing.T) {
	page := func(names string, more bool) *pb.Outcome {
		page := &pb.DirectoryPage{More: more}
		for _, name := range names {
			page.Entries = append(page.Entries, &pb.DirectoryEntry{Name: string(name)})
		}
		return &pb.Outcome{Outcome: &pb.Outcome_Directory{Directory: page}}
	}
	all := page("bz", false)
	mergePages(all, page("ad", true))
	mergePages(all, page("ce", true))
	Equal(t, all, page("abcd", true))
}
