//! Histories that are wrong on purpose, each in one place.

use crate::histories::{Call, History, Kind, Outcome};

/// ann owns the resource for a second and commits, bob owns it after her; the watcher is told of both.
pub(crate) fn right() -> History {
    let calls = vec![
        call(Kind::Watch, "ann", 5, (0, 130)),
        call(Kind::Watch, "bob", 9, (0, 1_300)),
        Call { valid_us: ms(1_000), ..call(Kind::Acquire, "ann", 5, (100, 120)) },
        Call { offset: 7, ..call(Kind::Commit, "ann", 5, (200, 210)) },
        Call { valid_us: ms(1_000), ..call(Kind::Renew, "ann", 5, (220, 230)) },
        Call { valid_us: ms(1_000), ..call(Kind::Acquire, "bob", 9, (1_150, 1_260)) },
        Call { outcome: Outcome::Lost, ..call(Kind::Verify, "ann", 5, (1_270, 1_280)) },
        call(Kind::Verify, "bob", 9, (1_290, 1_300)),
        Call { offset: 7, ..call(Kind::Fetch, "", 0, (1_310, 1_320)) },
        Call { offset: 8, ..call(Kind::Commit, "bob", 9, (1_330, 1_340)) },
        call(Kind::Release, "bob", 9, (1_350, 1_360)),
        Call { offset: 8, ..call(Kind::Fetch, "", 0, (1_370, 1_380)) },
    ];
    History { name: "right".to_owned(), calls }
}

/// The right history with one thing changed.
pub(crate) fn wrong() -> Vec<History> {
    let broken = |name: &str, change: &dyn Fn(&mut Vec<Call>)| {
        let History { mut calls, .. } = right();
        change(&mut calls);
        History { name: name.to_owned(), calls }
    };
    vec![
        broken("granted-while-another-may-believe", &|calls| calls[5].returned_us = ms(1_200)),
        broken("epoch-twice", &|calls| {
            calls[1].epoch = 5;
            calls.iter_mut().filter(|call| call.holder == "bob").for_each(|call| call.epoch = 5);
        }),
        broken("epoch-goes-back", &|calls| {
            calls.iter_mut().filter(|call| call.holder == "bob").for_each(|call| call.epoch = 4);
        }),
        broken("lost-too-early", &|calls| {
            (calls[4].kind, calls[4].outcome) = (Kind::Verify, Outcome::Lost);
        }),
        broken("verified-after-a-newer-grant", &|calls| calls[6].outcome = Outcome::Done),
        broken("committed-after-a-newer-grant", &|calls| {
            (calls[6].kind, calls[6].outcome, calls[6].offset) = (Kind::Commit, Outcome::Done, 7);
        }),
        broken("acknowledged-offset-lost", &|calls| calls[11].offset = 7),
        broken("offset-from-nowhere", &|calls| calls[8].offset = 9),
        broken("used-after-its-release", &|calls| {
            calls.push(call(Kind::Verify, "bob", 9, (1_390, 1_400)));
        }),
        broken("watcher-told-of-another-owner", &|calls| calls[1].holder = "eve".to_owned()),
    ]
}

const fn ms(length: u64) -> u64 {
    length * 1_000
}

fn call(kind: Kind, holder: &str, epoch: u64, (called, returned): (u64, u64)) -> Call {
    Call {
        client: 0,
        kind,
        outcome: Outcome::Done,
        holder: holder.to_owned(),
        epoch,
        offset: -1,
        valid_us: 0,
        called_us: ms(called),
        returned_us: ms(returned),
    }
}
