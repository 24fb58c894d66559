//! Runs groups of tests with each of several drivers.

/// Declares a macro for each group of tests, which are functions that take a driver.
macro_rules! groups {
    (@group $attributes:tt $group:ident: $($module:ident::$test:ident),*) => {
        macro_rules! $group {
            () => { $(groups!(@test $attributes $module::$test);)* };
        }
    };
    (@test [$($attribute:tt)*] $module:ident::$test:ident) => {
        $($attribute)*
        fn $test() {
            $module::$test(DRIVER);
        }
    };
    ($($(#[$attribute:meta])? $group:ident: $($module:ident::$test:ident),*;)*) => {$(
        groups!(@group [#[test] $(#[$attribute])?] $group: $($module::$test),*);
    )*};
}

/// Declares a module for each driver, with the tests of its groups.
macro_rules! drivers {
    ($($name:ident($language:ident, $dialect:ident): $($group:ident),*;)*) => {$(
        mod $name {
            use super::*;

            const DRIVER: Driver = Driver { name: stringify!($name), language: $language, dialect: $dialect };
            $($group!();)*
        }
    )*};
}
