//! Runs groups of tests with each of several drivers.

/// Declares a macro for each group of tests, which are functions that take a driver. The first argument is `$`.
macro_rules! groups {
    ($dollar:tt $($group:ident: $($module:ident::$test:ident),*;)*) => {$(
        macro_rules! $group {
            ($dollar(#[$dollar attribute:meta])*) => {$(
                $dollar(#[$dollar attribute])*
                fn $test() {
                    $module::$test(DRIVER);
                }
            )*};
        }
    )*};
}

/// Declares a module for each driver, with the tests of its groups. Those after `full` run only in the full tier.
macro_rules! drivers {
    ($($name:ident($language:ident, $dialect:ident): [$($ci:ident),*] $(, full [$($full:ident),*])?;)*) => {$(
        mod $name {
            use super::*;

            const DRIVER: Driver = Driver { name: stringify!($name), language: $language, dialect: $dialect };
            $($ci!(#[test]);)*
            $($($full!(#[test] #[ignore = "full tier"]);)*)?
        }
    )*};
}
