//! What the Proxy reads by itself, on generated input.

use mqcontainer::proxy::grpc::frames::{self, Frames};
use mqcontainer::proxy::{Receipt, TransactionId};
use proptest::collection::vec;
use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(27), ..ProptestConfig::default() })]

    #[test]
    fn messages_come_out_however_the_stream_is_cut(sent in vec(vec(any::<u8>(), 0..40), 0..6), piece in 1..80_usize) {
        let stream: Vec<u8> = sent.iter().flat_map(frames::framed).collect();
        let (mut frames, mut got) = (Frames::default(), Vec::new());
        for piece in stream.chunks(piece) {
            frames.push(piece.to_vec().into());
            while let Some(message) = frames.pop(64).unwrap() {
                got.push(frames::fields(&message, 1).next().unwrap_or_default().to_vec());
            }
        }
        prop_assert_eq!((got, frames.is_empty()), (sent, true));
    }

    #[test]
    fn fields_lie_within_their_message(bytes in vec(prop_oneof![0..16_u8, any::<u8>()], 0..40)) {
        prop_assert!(frames::fields(&bytes, 1).map(|field| field.len() + 2).sum::<usize>() <= bytes.len());
    }

    #[test]
    fn receipts_and_transaction_ids_are_written_as_they_were_read(
        receipt in "([1-9][0-9]{0,8} ){4}[0-2] [a-z.-]{1,9}( [1-9][0-9]{0,8}){3}( r)?",
        id in "[a-z:]{1,9}(:[1-9][0-9]{0,17}){2}",
    ) {
        prop_assert_eq!(&Receipt::parse(&receipt).unwrap().to_string(), &receipt);
        prop_assert_eq!(&TransactionId::parse(&id).unwrap().to_string(), &id);
    }
}

#[test]
fn a_timeout_has_a_number_and_a_unit() {
    let millis = |text| frames::timeout(text).map(|time| time.as_millis());
    assert_eq!(
        ["1H", "1M", "1S", "1m", "2000u", "3000000n"].map(millis),
        [3_600_000, 60_000, 1_000, 1, 2, 3].map(Some)
    );
    assert_eq!(["", "S", "5", "-1S", "1秒"].map(millis), [None; 5]);
}
