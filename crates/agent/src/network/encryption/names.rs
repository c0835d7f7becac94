//! The names of the WireGuard devices.

use agent_core::network::encryption::Slot;

/// The name of the device of a slot. `agent_core::network::rules` matches both names.
pub fn device(slot: Slot) -> &'static str {
    match slot {
        Slot::First => "podwg0",
        Slot::Second => "podwg1",
    }
}
